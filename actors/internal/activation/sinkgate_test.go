package activation

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
)

func TestHandoverHoldsOnlyTheSinksWithLongCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Shard{}
		ctx, stop := context.WithCancel(t.Context())
		// stream begins a call in each second, and reports how many were held back.
		stream := func(sink string, takes func(n int) time.Duration) <-chan int {
			result := make(chan int, 1)
			go func() {
				refused := 0
				for n := 0; syncutil.Sleep(ctx, time.Second); n++ {
					if call, held := s.sinkCalls.enter(sink); held {
						refused++
						s.sinkCalls.leave(call)
					} else {
						time.AfterFunc(takes(n), func() { s.sinkCalls.leave(call) })
					}
				}
				result <- refused
			}()
			return result
		}
		stream("films", func(int) time.Duration { return 3 * time.Minute })
		stream("clips", func(int) time.Duration { return time.Minute })
		slow := stream("mail", func(int) time.Duration { return 4 * time.Second })
		quick := stream("pay", func(n int) time.Duration {
			if n == 200 {
				return 8 * time.Second
			}
			return 300 * time.Millisecond
		})
		<-time.After(200 * time.Second)
		began := time.Now()
		open, release := s.QuiesceSinkCalls(ctx)
		stop()
		if took, slow, quick := time.Since(began), <-slow, <-quick; open > 0 || took > 3*time.Minute+8*time.Second || slow > 8 || quick > 5 {
			t.Errorf("%d calls are open after %v; %d slow and %d quick ones were held back", open, took, slow, quick)
		}
		if !s.sinkCalls.isHeld("other") {
			t.Error("a call can begin during the handover")
		}
		release()
		if s.sinkCalls.isHeld("films") {
			t.Error("no call begins after the handover")
		}
	})
}

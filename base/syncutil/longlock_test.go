package syncutil_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/syncutil"
)

func TestTimePassesWhileCallersWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		once := syncutil.OnceValue(func() int {
			<-time.After(time.Hour)
			calls++
			return calls
		})
		var callers sync.WaitGroup
		for range 3 {
			callers.Go(func() {
				if got := once(); got != 1 {
					t.Errorf("the value is %d, want 1", got)
				}
			})
		}
		callers.Wait()
	})
}

func TestCloseWaitsForUsers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var gate syncutil.Gate
		if !gate.Enter() {
			t.Fatal("a new gate is closed")
		}
		start := time.Now()
		time.AfterFunc(time.Hour, gate.Leave)
		gate.Close()
		if waited := time.Since(start); waited != time.Hour || gate.Enter() {
			t.Errorf("Close waited %v, want an hour, and the gate must then be closed", waited)
		}
	})
}

package gateway

import (
	"testing"
	"testing/synctest"
	"time"

	"writ/base/model"
	writv1 "writ/proto/writ/v1"
)

type oneLeader struct {
	name  string
	stale chan struct{}
}

func (l *oneLeader) routes() *writv1.Routes       { return &writv1.Routes{Leaders: []string{l.name}} }
func (l *oneLeader) routesStale() <-chan struct{} { return l.stale }

func (l *oneLeader) set(name string) {
	close(l.stale)
	l.name, l.stale = name, make(chan struct{})
}

func TestRoutesAreToldWhenTheyChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source, notifier := &oneLeader{"n1", make(chan struct{})}, &routeNotifier{}
		notices := func(over time.Duration) (n int) {
			for end := time.Now().Add(over); time.Now().Before(end); <-time.After(routesInterval / 5) {
				if notifier.due(source) != nil {
					n++
				}
			}
			return n
		}
		if n := notices(40 * time.Second); n != 7 {
			t.Errorf("%d notices in the first 40 s, want one and six repetitions", n)
		}
		for _, step := range []struct {
			what string
			do   func()
			want int
		}{
			{"a wake-up without a change", func() { source.set("n1") }, 0},
			{"an invalid command", func() { notifier.failed(model.Errorf(model.Invalid, "no")) }, 0},
			{"a failed attempt", func() { notifier.failed(model.Errorf(model.NotExecuted, "no")) }, 1},
			{"a new leader", func() { source.set("n2") }, 1},
		} {
			step.do()
			if n := notices(routesInterval); n != step.want {
				t.Errorf("%d notices after %s, want %d", n, step.what, step.want)
			}
		}
	})
}

package worker

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/workerproto"
)

func TestEachUnconfirmedResultIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		cs := newCalls(slog.New(slog.NewTextHandler(&log, nil)))
		orphan := func(key string) (succeed func()) {
			l := &link{}
			defer cs.attach(l)()
			c := cs.begin(l, &workerproto.FunctionCall{Key: key, Ticket: key})
			return func() { cs.end(c, workerproto.Result{Reply: &workerproto.Span{}}, nil) }
		}
		ctx, stop := context.WithTimeout(t.Context(), workerproto.KeepTime+time.Minute)
		defer stop()
		orphan("expired")()
		time.AfterFunc(workerproto.KeepTime, orphan("kept"))
		succeedLate := orphan("late")
		cs.expire(ctx)
		succeedLate()
		for _, key := range []string{"expired", "kept", "late"} {
			if strings.Count(log.String(), "key="+key) != 1 {
				t.Errorf("the log must have the key %q once:\n%s", key, &log)
			}
		}
	})
}

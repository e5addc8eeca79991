package sink

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/apps/definitions"
	"writ/base/format"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
)

// slowCheck is a healthy connector whose checks take one and a half seconds.
type slowCheck struct {
	*rig
	running, ended atomic.Int32
}

func (c *slowCheck) Check(ctx context.Context) error {
	if c.running.Add(1) == maxProbes+1 {
		c.t.Errorf("more than %d checks run at once", maxProbes)
	}
	<-time.After(1500 * time.Millisecond)
	c.running.Add(-1)
	c.ended.Add(1)
	return ctx.Err()
}

func TestManySinksAreCheckedInTurn(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const sinks = 1000
		r := newRig(t, 1, format.Max)
		connector := &slowCheck{rig: r}
		r.set.cfg.Connectors["fake"] = func([]byte, connectors.Secrets) (connectors.Connector, error) { return connector, nil }
		all := map[string]string{}
		for i := range sinks {
			all[fmt.Sprint("a", i)] = `{"fake": {}}`
		}
		if err := r.update(func(s *nodev1.MetaState) error {
			_, err := definitions.Change(s, r.set, &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: all})
			return err
		}); err != nil {
			t.Fatal(err)
		}
		for range 2 { // while most checks are queued, and after them
			list, err := definitions.List(t.Context(), r.state.Load(), r.set, r.set.cfg.Secrets, &nodev1.ListDefinitionsRequest{Class: nodev1.Definition_SINK})
			for _, info := range list {
				if len(info.GetProblems()) > 0 {
					err = fmt.Errorf("sink %s: %v", info.GetName(), info.GetProblems())
				}
			}
			if err != nil {
				t.Error(err)
			}
			<-time.After(probeInterval / 2)
		}
		if n := connector.ended.Load(); n != sinks {
			t.Errorf("%d checks of %d sinks have ended", n, sinks)
		}
	})
}

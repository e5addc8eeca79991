package client_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/rpc"
	writv1 "writ/proto/writ/v1"
)

const crowd = 300

// refusingCluster returns a client with the default backoff, and its node. The node refuses a key for the reason
// that refuse returns, and executes it if that is empty.
func refusingCluster(t *testing.T, refuse func(key string, elapsed time.Duration) entity.Reason) (*client.Client, *fakeNode) {
	t.Helper()
	began := time.Now()
	node := &fakeNode{reply: func(_ context.Context, req *writv1.SubmitRequest) (*writv1.SubmitResponse, error) {
		if reason := refuse(req.GetIdempotencyKey(), time.Since(began)); reason != "" {
			return nil, answer(reason)
		}
		return executed(req), nil
	}}
	dial := serveInMemory(t, node)
	return connect(t, func(c *client.Config) { c.Dial, c.BackoffMin, c.BackoffMax = dial, 0, 0 }, liveInMemory), node
}

// submitCrowd makes many calls at once, and returns their errors.
func submitCrowd(t *testing.T, c *client.Client, key string) []error {
	t.Helper()
	errs := make([]error, crowd)
	var calls sync.WaitGroup
	for i := range errs {
		calls.Go(func() { _, errs[i] = submit(t, c, key) })
	}
	calls.Wait()
	return errs
}

func TestRetriesStayWithinTheBudgetAndThenDrain(t *testing.T) {
	const outage = 25 * time.Second
	for reason, freeRetries := range map[entity.Reason]int{entity.Overloaded: 0, entity.NotExecuted: 9} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			c, node := refusingCluster(t, func(_ string, elapsed time.Duration) entity.Reason {
				if elapsed < outage {
					return reason
				}
				return ""
			})
			must(t, errors.Join(submitCrowd(t, c, "k")...))
			limit := crowd*(2+freeRetries) + rpc.RetryBurst + rpc.RetriesPerSecond*int(outage.Seconds())
			if node.count() > limit {
				t.Errorf("%s: %d attempts, want at most %d", reason, node.count(), limit)
			}
			if late := time.Since(began) - outage; late > 4*time.Second {
				t.Errorf("%s: the last call ended %s after the outage", reason, late)
			}
		})
	}
}

func TestAnEmptyBudgetDelaysNeitherFailoversNorWaits(t *testing.T) {
	for reason, lasts := range map[entity.Reason]time.Duration{entity.NotExecuted: time.Second, entity.NotYet: 10 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			c, _ := refusingCluster(t, func(key string, elapsed time.Duration) entity.Reason {
				switch {
				case key == "hot":
					return entity.Overloaded
				case elapsed < lasts:
					return reason
				}
				return ""
			})
			refused := make(chan []error, 1)
			go func() { refused <- submitCrowd(t, c, "hot") }()
			must(t, errors.Join(submitCrowd(t, c, "k")...))
			if late := time.Since(began) - lasts; late > 3*time.Second {
				t.Errorf("%s: the last call was %s late, which is more than one backoff", reason, late)
			}
			for _, err := range <-refused {
				if err == nil || client.IsUnknown(err) {
					t.Fatalf("a call that was always refused ended with %v", err)
				}
			}
		})
	}
}

func TestRefusedCallsKeepNoCommandFromItsOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var attempts atomic.Int32
		c, _ := refusingCluster(t, func(key string, _ time.Duration) entity.Reason {
			if key == "hot" {
				return entity.Overloaded
			}
			return [...]entity.Reason{entity.OutcomeUnknown, entity.Overloaded, entity.Overloaded, entity.Overloaded, ""}[attempts.Add(1)-1]
		})
		refused := make(chan []error, 1)
		go func() { refused <- submitCrowd(t, c, "hot") }()
		<-time.After(5 * time.Second) // the crowd has emptied its budget
		began := time.Now()
		if _, err := submit(t, c, "begun"); err != nil || time.Since(began) > 8*time.Second {
			t.Errorf("the command ended with %v after %s", err, time.Since(began))
		}
		<-refused
	})
}

package replica

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"writ/base/format"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/test/helpers/virtual"
)

func TestOldTermIsRefusedByTheStateMachine(t *testing.T) {
	virtual.Test(t, testOldTermIsRefusedByTheStateMachine)
}

func testOldTermIsRefusedByTheStateMachine(t *testing.T) {
	c := startCluster(t, 1, nil)
	_, l := c.leadership(0, 0)
	// A leadership that does not know that its term is over, on the node that leads.
	stale := newLeadership(t.Context(), new(rounds), 0, 1, l.Term()-1, 0, func() uint32 { return format.Base }, func(_ uint64, entry []byte) *request {
		return c.host("a").Replica(0).submit(l.Term(), entry)
	})
	err := propose(stale, commitOf("e", 0, "x"))
	if model.ReasonOf(err) != model.NotExecuted || !strings.Contains(err.Error(), "term") {
		t.Errorf("a record of an older term: %v", err)
	}
	if stale.Context().Err() == nil {
		t.Error("the refusal did not end the leadership")
	}
	stale.batcher.close()
	if err := propose(l, commitOf("e", 0, "x")); err != nil {
		t.Errorf("the current leadership: %v", err)
	}
}

func TestLeadershipRestartsWhenItsTermIsRefused(t *testing.T) {
	virtual.Test(t, testLeadershipRestartsWhenItsTermIsRefused)
}

func testLeadershipRestartsWhenItsTermIsRefused(t *testing.T) {
	c := startCluster(t, 1, nil)
	_, l := c.leadership(0, 0)
	l.end(errSuperseded)
	eventually(t, "another leadership", func() bool {
		found := c.host("a").Replica(0).Leadership()
		return found != nil && found != l
	})
	_, next := c.leadership(0, 0)
	if err := propose(next, commitOf("e", 0, "x")); err != nil {
		t.Error(err)
	}
	if err := propose(l, commitOf("e", 1, "y")); model.ReasonOf(err) != model.NotExecuted {
		t.Errorf("the ended leadership: %v", err)
	}
}

func TestTransferOfLeadership(t *testing.T) { virtual.Test(t, testTransferOfLeadership) }

func testTransferOfLeadership(t *testing.T) {
	c := startCluster(t, 3, nil)
	c.write(0, "e", 0, "one")
	c.wantEverywhere(0, "e", "one")
	ctx := bounded(t)
	node, l := c.leadership(0, 0)
	to := "c" // raft by itself would choose the first of equals
	if node == "c" {
		to = "b"
	}
	noError(t, c.host(node).Replica(0).TransferLeadership(ctx, to)) // it has an election timeout for it
	<-l.Context().Done()
	got, next := c.leadership(0, l.Term()+1)
	if next.LogTime() < l.logTime {
		t.Errorf("log time went back from %d to %d", l.logTime, next.LogTime())
	}
	if got != to {
		t.Fatalf("%s leads, want %s", got, to)
	}
	eventually(t, "a follower to refuse a transfer", func() bool {
		follower := "a"
		if node, _ := c.leadership(0, 0); node == "a" {
			follower = "b"
		}
		return model.ReasonOf(c.host(follower).Replica(0).TransferLeadership(ctx, "c")) == model.NotExecuted
	})
}

func TestBarrierComesBehindWhatWasProposedBefore(t *testing.T) {
	virtual.Test(t, testBarrierComesBehindWhatWasProposedBefore)
}

func testBarrierComesBehindWhatWasProposedBefore(t *testing.T) {
	c := startCluster(t, 1, nil)
	_, l := c.leadership(0, 0)
	store := c.host("a").Replica(0).Store()
	var order []int
	done := make(chan struct{})
	for i := range 50 {
		l.Propose(commitOf("e", uint64(i), fmt.Sprint(i)), func(err error) {
			if err != nil {
				t.Errorf("record %d: %v", i, err)
			}
			order = append(order, 2*i)
		})
		l.Barrier(func(err error) {
			rec, readErr := store.Entity(refOf("e"))
			if err != nil || readErr != nil || rec.GetVersion() < uint64(i+1) {
				t.Errorf("barrier %d: %v, %v, version %d", i, err, readErr, rec.GetVersion())
			}
			order = append(order, 2*i+1)
			if i == 49 {
				close(done)
			}
		})
	}
	<-done
	for i, got := range order {
		if got != i {
			t.Fatalf("callback %d came at place %d", got, i)
		}
	}
}

func TestClosingWhileOpening(t *testing.T) { virtual.Test(t, testClosingWhileOpening) }

func testClosingWhileOpening(t *testing.T) {
	c := newCluster(t, 1, nil)
	h := c.start("a")
	var opening sync.WaitGroup
	for shard := range uint32(8) {
		opening.Go(func() {
			err := h.Open(shardConfig(shard, 1, c.servers(1)))
			if err != nil && !errors.Is(err, ErrClosed) && !errors.Is(err, syncutil.ErrEnded) {
				t.Errorf("open shard %d: %v", shard, err)
			}
		})
		opening.Go(func() {
			if r := h.Replica(shard); r != nil {
				r.Ready()
				r.Status()
				r.Store()
				_ = r.TransferLeadership(context.Background(), "b")
			}
		})
	}
	noError(t, c.stop("a"))
	opening.Wait()
	if err := h.Open(shardConfig(9, 1, nil)); !errors.Is(err, ErrClosed) {
		t.Errorf("opening on a closed host: %v", err)
	}
}

func TestBarriersWriteNothing(t *testing.T) { virtual.Test(t, testBarriersWriteNothing) }

func testBarriersWriteNothing(t *testing.T) {
	c := startCluster(t, 3, nil)
	node, l := c.leadership(0, 0)
	r := c.host(node).Replica(0)
	before := r.Status().LastLogIndex
	if err := errors.Join(barrier(l), barrier(l)); err != nil || r.Status().LastLogIndex != before {
		t.Fatalf("the log went from %d to %d: %v", before, r.Status().LastLogIndex, err)
	}
}

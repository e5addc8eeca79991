package persistence_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"writ/persistence"
)

// A visitor that is full must get nothing more, and the next call continues with the change that it has not seen.
func TestChangesStopWhenTheVisitorIsFull(t *testing.T) {
	t.Parallel()
	s := newShard(t, create(t, config(t)))
	at, ids := s.ChangePlace(), []string{"c", "a", "b"}
	for _, id := range ids {
		s.putIndexed(ref(id), "")
	}
	for i, id := range ids {
		var visited []string
		step, err := s.Changes(ref(""), &at, func(e persistence.Selected) bool {
			visited = append(visited, e.ID)
			return false
		})
		noError(t, err)
		if !slices.Equal(visited, []string{id}) || step.More != (i < len(ids)-1) {
			t.Fatalf("a visitor that takes only %s got %v; more: %t", id, visited, step.More)
		}
	}
}

// An audit that asks a follower before the checkpoint has arrived must not have to wait for the next flush.
func TestCheckpointWakesItsWaiter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShard(t, create(t, config(t)))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		answered := make(chan error)
		go func() {
			_, _, err := s.WaitCheckpoint(ctx, "audit")
			answered <- err
		}()
		synctest.Wait()
		s.must(s.checkpoint("audit"))
		err := <-answered
		if err != nil {
			t.Errorf("the waiter was not woken: %v", err)
		}
	})
}

package replica

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRounds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var r rounds
		proposed := make(chan *batch, 8)
		join := func(records int) {
			go func() { proposed <- r.join(func() *batch { return &batch{items: make([]item, records)} }) }()
			synctest.Wait()
		}
		want := func(when string, entries int) {
			t.Helper()
			synctest.Wait()
			if len(proposed) != entries {
				t.Fatalf("%s: %d entries are in flight, want %d", when, len(proposed), entries)
			}
		}
		join(1)
		join(roundRecords)
		want("on a node that was not busy", 2)
		join(roundRecords)
		join(roundRecords)
		want("on a busy node", 2)
		r.answered(<-proposed)
		want("with half of the round answered", 1)
		r.answered(<-proposed)
		want("in the next round", 2)

		// Two shards lose their majority. They cost the others one wait.
		<-proposed
		<-proposed
		began := time.Now()
		for range 3 {
			join(roundRecords)
			r.answered(<-proposed)
		}
		if waited := time.Since(began); waited != maxRoundWait {
			t.Errorf("waited %v behind entries that are never answered, want %v", waited, maxRoundWait)
		}
	})
}

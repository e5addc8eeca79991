package query

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"writ/persistence"
)

func TestWaveTakesDueNeighborsWhileTheyAreDense(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSplitting(t, 1, 0)
		var want, got []persistence.Place
		for i := 100; i < 1000; i++ {
			value := "later"
			if i < 200 && i%2 == 0 || i == 999 {
				value = "due"
				want = append(want, persistence.Place{ID: fmt.Sprint(i)})
			}
			s.writeIndexed(fmt.Sprint(i), value, 0)
		}
		revision, err := s.cfg.Registry.Kind("memo").IndexRevision("text")
		s.must(err)
		b := backlog{tenant: "t", kind: "memo", index: persistence.Index{Name: "text", Revision: revision}}
		var w wave
		for w.resume(want[0]); w.running; {
			w.resume(want[0])
			got = append(got, w.nextPage(s.leader(0).Store, b, "later", 16)...)
			<-time.After(waveTurn)
			if page := w.nextPage(s.leader(0).Store, b, "later", 16); len(page) > 0 {
				t.Fatalf("the wave takes %v in the turn of the index", page)
			}
		}
		if !slices.Equal(got, want[1:len(want)-1]) {
			t.Errorf("the wave has taken %v", got)
		}
	})
}

package chaos

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/base/fault/boundary"
	"writ/base/syncutil"
)

// Even a short file lasts for all kills, with slow recoveries and with boundaries that it never reaches.
func TestKillsAreSpreadOverAFile(t *testing.T) {
	for reachable := 1; reachable <= 4; reachable++ {
		synctest.Test(t, func(t *testing.T) {
			const commands, rounds = 40, 3
			s := newSchedule(rounds, nil)
			s.setActive(true)
			p := &pacer{schedule: s}
			for range commands {
				p.wait(t.Context(), commands)
				for _, tally := range s.tallies()[:reachable] {
					_, recovering := s.progress()
					if !s.reach(tally.Target) {
						continue
					}
					if recovering {
						t.Error("a second process was killed before the first had recovered")
					}
					time.AfterFunc(time.Minute, s.recovered)
				}
			}
			syncutil.Sleep(t.Context(), time.Minute)
			r := Report{Boundaries: s.tallies()}
			r.judgeCoverage()
			if r.kills() != rounds*reachable || len(r.Warnings) != 4-reachable || strings.Count(r.rows(), "never reached") != 4-reachable {
				t.Errorf("with %d boundaries: %s%q", reachable, r.rows(), r.Warnings)
			}
		})
	}
}

func TestRetriesGetARest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSchedule(100, nil)
		s.setActive(true)
		for began := time.Now(); time.Since(began) < 2*restEvery; {
			if !slices.ContainsFunc(s.tallies(), func(t Tally) bool { return s.reach(t.Target) }) {
				return
			}
			syncutil.Sleep(t.Context(), downtime)
			s.recovered()
			syncutil.Sleep(t.Context(), 2*maxCalm)
		}
		t.Error("one kill followed another without a rest")
	})
}

func TestOnlyAChangedReplyIsSuspicious(t *testing.T) {
	charge, ship := Target{boundary.Function, "shop", "bank", "shop.Charge"}, Target{boundary.Function, "shop", "post", "shop.Ship"}
	var r repeats
	for attempt := range uint64(3) {
		r.add(message{Target: charge, Call: 1, Reply: attempt})
		r.add(message{Target: ship, Call: 2, Reply: 7})
		r.add(message{Target: ship, Call: 10 + attempt, Reply: attempt})
	}
	var report Report
	if got := r.fill(&report); len(got) != 1 || !strings.Contains(got[0], "bank (Charge)") || report.CallsRepeated != 4 {
		t.Errorf("%d calls repeated, and suspicions %q", report.CallsRepeated, got)
	}
}

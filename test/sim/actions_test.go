package sim_test

import (
	"strings"

	"writ/actors/entity"
	recordv1 "writ/proto/writ/record/v1"
)

// action is a load with its own kinds and checks, which TestSeeds runs beside the accounts and guests.
type action struct {
	kinds []entity.Definer
	// load runs beside the nemesis.
	load func()
	// applied sees each record that takes effect, once, with its ledger locked. May be nil.
	applied func(p *peer, r *recordv1.Record)
	// busy is true while the world has not come to rest. May be nil.
	busy  func() bool
	judge func()
}

// actions is called before the nodes start.
func actions(w *world) []action {
	return []action{
		w.orders(),
		w.rebuilds(),
		w.inquiries(),
	}
}

// mustRepeat is true in the worlds of TestSeedsRepeat, which leave out the actions whose goroutines race.
func (w *world) mustRepeat() bool { return strings.HasPrefix(w.t.Name(), "TestSeedsRepeat") }

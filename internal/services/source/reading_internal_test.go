package source

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/base/format"
	"writ/base/model"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

func TestReaderIsToldOfARestore(t *testing.T) {
	t.Parallel()
	at := time.Unix(1e9, 0)
	restored := &nodev1.MetaState{Restores: []*nodev1.Restore{{Epoch: 3, RestoredAt: at.UnixNano()}}}
	created := func(offset time.Duration) *sourcev1.Intake {
		return &sourcev1.Intake{List: &sourcev1.ProblemList{CreatedAt: timestamppb.New(at.Add(offset))}}
	}
	for name, tt := range map[string]struct {
		state *nodev1.MetaState
		in    *sourcev1.Intake
		want  uint64
	}{
		"never restored":     {&nodev1.MetaState{}, created(-time.Hour), 0},
		"created before":     {restored, created(-time.Hour), 3},
		"created afterwards": {restored, created(time.Hour), 0},
		"new":                {restored, &sourcev1.Intake{}, 0},
		"of an older format": {restored, &sourcev1.Intake{Positions: map[string]string{"outbox": "x"}}, 3},
	} {
		if got := connectors.RestoreEpoch(withRestore(t.Context(), tt.state, tt.in)); got != tt.want {
			t.Errorf("%s: epoch %d, want %d", name, got, tt.want)
		}
	}
}

func TestUpgradeReachesARunningSource(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := newBench(t)
		s := b.sources()
		sources := s.cfg.Meta().GetSources()
		sources["in"].Paused = true // so that it needs no broker
		var state atomic.Pointer[nodev1.MetaState]
		s.cfg.Meta, s.cfg.Leads = state.Load, func(model.Ref) bool { return true }
		state.Store(&nodev1.MetaState{ActiveFormat: format.KeptProblems - 1, Sources: sources})
		go s.Run(t.Context())

		<-time.After(time.Minute)
		synctest.Wait()
		if got := b.state.GetRetention(); got == nil || got.GetKeepsOpen() {
			t.Fatalf("before the upgrade, the retention is %v", got)
		}
		state.Store(&nodev1.MetaState{ActiveFormat: format.KeptProblems, Sources: sources})
		<-time.After(time.Minute)
		synctest.Wait()
		if got := b.state.GetRetention(); !got.GetKeepsOpen() {
			t.Errorf("after the upgrade, open problems still expire: %v", got)
		}
	})
}

package query

import (
	"testing"

	"writ/actors/apps/journal"
	"writ/base/model"
	"writ/persistence"
)

func TestRoundSkipsAKindThatHasLostItsPlan(t *testing.T) {
	r := &round{Service: &Service{cfg: Config{Journals: journal.New(nil)}}}
	r.tenant(t.Context(), "t", []tenantShard{{kinds: []persistence.IndexStats{{Kind: "removed", Live: 1}}}})
	if r.activity != 0 || r.err != nil {
		t.Errorf("the round has activity %v and the error %v", r.activity, r.err)
	}
}

func TestRemovedReadModelIsNeitherAdvancedNorBlocked(t *testing.T) {
	registry, err := model.NewRegistry()
	if err != nil {
		t.Fatal(err)
	}
	r := &round{Service: &Service{cfg: Config{Registry: registry}}}
	if _, err := r.advance(t.Context(), journal.Model{Tenant: "t", Kind: "removed"}, nil); err == nil {
		t.Error("it has a status")
	}
	if r.blocks(backlog{model: "removed", revision: 1}) {
		t.Error("its backlog blocks it")
	}
}

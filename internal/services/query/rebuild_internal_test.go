package query

import (
	"testing"

	"writ/persistence"
)

func TestRoundSkipsAKindThatHasLostItsPlan(t *testing.T) {
	r := &round{Service: &Service{cfg: Config{Format: func() uint32 { return 1 }}}}
	r.tenant(t.Context(), "t", []tenantShard{{kinds: []persistence.IndexStats{{Kind: "removed", Live: 1}}}})
	if r.activity != 0 || r.err != nil {
		t.Errorf("the round has activity %v and the error %v", r.activity, r.err)
	}
}

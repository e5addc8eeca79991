package jobs

import (
	"testing"

	"writ/actors/entity"
	"writ/internal/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

func TestAStartingNodeDoesNotDenyThatAJobExists(t *testing.T) {
	s := New(Config{Format: func() uint32 { return format.Base }, Meta: func() *nodev1.MetaState { return nil }})
	_, err := s.Change(t.Context(), &nodev1.ChangeJobRequest{Tenant: "acme", Name: "fees", Action: nodev1.ChangeJobRequest_PAUSE})
	if entity.ReasonOf(err) != entity.NotExecuted {
		t.Errorf("got %v, want a refusal that can be retried", err)
	}
}

package cli

import (
	"testing"

	recordv1 "writ/proto/writ/record/v1"
)

func ref(id string) *recordv1.Ref { return &recordv1.Ref{Tenant: "default", Kind: "account", Id: id} }

func TestExplainSubject(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		c      explainCommand
		id     string
		epoch  uint64
		number uint64
		bad    bool
	}{
		"entity":          {c: explainCommand{Entity: "account/a/b"}, id: "a/b"},
		"event":           {c: explainCommand{Event: "account/a#b#3"}, id: "a#b", number: 3},
		"as lists do":     {c: explainCommand{Event: "account/a.b#2.3"}, id: "a.b", epoch: 2, number: 3},
		"epoch 0":         {c: explainCommand{Event: "account/a#0.1"}, bad: true},
		"event 1.0":       {c: explainCommand{Event: "account/a#1.0"}, bad: true},
		"epoch alone":     {c: explainCommand{Event: "account/a#1."}, bad: true},
		"nothing":         {bad: true},
		"key alone":       {c: explainCommand{Key: "k"}, bad: true},
		"event and key":   {c: explainCommand{Event: "account/a#1", Key: "k"}, bad: true},
		"event without #": {c: explainCommand{Event: "account/a"}, bad: true},
		"event 0":         {c: explainCommand{Event: "account/a#0"}, bad: true},
	} {
		got, err := tt.c.subject()
		if (err != nil) != tt.bad || got.GetSource().GetId() != tt.id || got.GetEpoch() != tt.epoch || got.GetSequence() != tt.number {
			t.Errorf("%s: %v, %v", name, got, err)
		}
	}
}

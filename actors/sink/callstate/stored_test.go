package callstate

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	sinkv1 "writ/proto/writ/sink/v1"
)

// reachable returns every call to which some events lead, whether or not package sink allows them.
func reachable() map[key]Call {
	all, todo := map[key]Call{}, []Call{{}}
	for len(todo) > 0 {
		from := todo[0]
		todo = todo[1:]
		if _, seen := all[keyOf(from)]; seen {
			continue
		}
		all[keyOf(from)] = from
		for e := range SettleFailed + 1 {
			next := from
			next.Move(e)
			next.Reason = "" // an attempt's result replaces it
			todo = append(todo, next)
		}
	}
	return all
}

type key struct {
	stage                                 Stage
	settled, givenUp, repeated, postponed bool
}

func keyOf(c Call) key { return key{c.stage, c.settled, c.givenUp, c.repeated, c.postponed} }

func TestEveryStageSurvivesItsStoredForm(t *testing.T) {
	stages := map[Stage]bool{}
	for want, c := range reachable() {
		stages[c.stage] = true
		switch {
		case c.stage == Sending || c.stage == Resending:
			want.stage = Sent
		case (c.stage == Refused || c.stage == RefusedInDoubt) && c.settled: // the start of the refused attempt has cleared that
			continue
		}
		if got := keyOf(Load(c.Store(), c.stage >= Taken)); got != want {
			t.Errorf("%+v is stored as {%v}, and loaded as %+v", keyOf(c), c.Store(), got)
		}
	}
	if len(stages) != len(stageNames) {
		t.Errorf("only these stages can be reached: %v", stages)
	}
}

// Doubt must not end without evidence.
func TestOnlyAnOutcomeClearsDoubt(t *testing.T) {
	evidence := map[Event]bool{
		Accept: true, Decline: true, TakeLateReply: true, TakeOver: true, SettleNotHappened: true, Obey: true,
		Expire: true, Withdraw: true, // the transcripts of package sink show that a call in doubt gets neither
	}
	for _, c := range reachable() {
		for e := range SettleFailed + 1 {
			next := c
			if next.Move(e); c.MayHaveEffect() && !next.MayHaveEffect() && !evidence[e] {
				t.Errorf("event %d leads from %v to %v", e, c.stage, next.stage)
			}
		}
	}
}

func TestEveryStoredFieldIsKept(t *testing.T) {
	stored := &sinkv1.Call{}
	m := stored.ProtoReflect()
	for i := range m.Descriptor().Fields().Len() {
		f, n := m.Descriptor().Fields().Get(i), i+1
		m.Set(f, protoreflect.ValueOf(map[protoreflect.Kind]any{
			protoreflect.BoolKind: true, protoreflect.EnumKind: sinkv1.Call_UNKNOWN.Number(),
			protoreflect.StringKind: string(f.Name()), protoreflect.BytesKind: []byte(f.Name()),
			protoreflect.Int64Kind: int64(n), protoreflect.Uint64Kind: uint64(n), protoreflect.Uint32Kind: uint32(n),
		}[f.Kind()]))
	}
	stored.Expired = false // it is a stage
	if got := new(Load(stored, Pending)).Store(); !proto.Equal(got, stored) {
		t.Errorf("got {%v}, want {%v}", got, stored)
	}
}

package gate

import (
	"testing"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
)

func TestHeldBatchesLeaveRoomForCommands(t *testing.T) {
	t.Parallel()
	for _, table := range []string{`{"a": "acme"}`, `{"a": {"tenant": "acme", "limits": {"in_flight": 1}}, "b": "beta"}`} {
		credentials, err := auth.ParseCredentials([]byte(table))
		if err != nil {
			t.Fatal(err)
		}
		a := ForClients(rpc.DefaultLimits(), credentials)
		var held []func()
		release, err := a.Hold("acme", 1<<20)
		for ; err == nil; release, err = a.Hold("acme", 1<<20) {
			held = append(held, release)
		}
		if len(held) < 8 || model.ReasonOf(err) != model.Overloaded {
			t.Errorf("%s: after %d batches: %v", table, len(held), err)
		}
		leave, err := a.take(charge{tenant: "acme", bytes: 4 << 20})
		if err != nil {
			t.Fatalf("%s: a command of the batches: %v", table, err)
		}
		other, err := a.Hold("beta", 1<<20)
		if err != nil {
			t.Fatalf("%s: another tenant's batch: %v", table, err)
		}
		for _, release := range append(held, leave, other) {
			release()
		}
		if a.total != (inProgress{}) {
			t.Errorf("%s: %+v is left", table, a.total)
		}
		if _, err := a.Hold("acme", a.maxBytes); model.ReasonOf(err) != model.TooLarge {
			t.Errorf("%s: a batch that can never fit: %v", table, err)
		}
	}
}

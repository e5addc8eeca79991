package entitytest

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
)

// Call runs [client.Call] with a new key, and fails the test unless the command is executed. It accepts any
// client, including one connected to real nodes, as do [Rejected], [Get] and [Ask].
func Call[S, C, R proto.Message](tb testing.TB, c *client.Client, declared entity.Command[S, C, R], id string, command C) R {
	tb.Helper()
	reply, _, err := client.Call(tb.Context(), c, declared, id, client.NewKey(), command)
	if err != nil {
		tb.Fatalf("%s to %s %q: %v", proto.MessageName(command), declared.Kind(), id, err)
	}
	return reply
}

// Rejected sends a command with a new key, and fails the test unless it is
// rejected for this reason.
func Rejected[S, C, R proto.Message](tb testing.TB, c *client.Client, declared entity.Command[S, C, R], id string, command C, reason string) client.RejectedError {
	tb.Helper()
	reply, _, err := client.Call(tb.Context(), c, declared, id, client.NewKey(), command)
	rejected, ok := errors.AsType[*client.RejectedError](err)
	if !ok || rejected.Reason != reason {
		tb.Fatalf("%s to %s %q: reply {%v}, error %v; want the rejection %s", proto.MessageName(command), declared.Kind(), id, reply, err, reason)
	}
	return *rejected
}

// Get is [client.Get], and fails the test on error.
func Get[S proto.Message](tb testing.TB, c *client.Client, kind entity.Name[S], id string) S {
	tb.Helper()
	state, _, err := client.Get(tb.Context(), c, kind, id)
	if err != nil {
		tb.Fatalf("read %s %q: %v", kind, id, err)
	}
	return state
}

// Ask is [client.Ask], and fails the test on error.
func Ask[S, Q, R proto.Message](tb testing.TB, c *client.Client, declared entity.Query[S, Q, R], id string, query Q) R {
	tb.Helper()
	answer, _, err := client.Ask(tb.Context(), c, declared, id, query)
	if err != nil {
		tb.Fatalf("%s to %s %q: %v", proto.MessageName(query), declared.Kind(), id, err)
	}
	return answer
}

// Equal fails the test unless two messages are equal.
func Equal[M proto.Message](tb testing.TB, got, want M) {
	tb.Helper()
	if !proto.Equal(got, want) {
		tb.Errorf("%s:\n got {%v}\nwant {%v}", proto.MessageName(want), got, want)
	}
}

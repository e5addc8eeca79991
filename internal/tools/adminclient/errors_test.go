package adminclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/client"
	"writ/base/model"
	"writ/base/rpc"
)

// TestReadable checks how errors are reworded, using the exact texts that gRPC produces.
func TestReadable(t *testing.T) {
	t.Parallel()
	link := func(desc string) error {
		return status.Error(codes.Unavailable, `connection error: desc = "`+desc+`"`)
	}
	noLeader := rpc.ToStatus(model.Errorf(model.NotExecuted, "shard 7 has no leader just now"))
	for name, tt := range map[string]struct {
		err  error
		want string
	}{
		"a peer":      {link("transport: Error while dialing: dial tcp 10.0.0.2:7400: connect: connection refused"), "Error while dialing: dial tcp 10.0.0.2:7400: connect: connection refused"},
		"exhausted":   {fmt.Errorf("rpc error: code = Unavailable desc = max retries exhausted: failed after 5 attempts: %w", noLeader), "shard 7 has no leader just now"},
		"wrapped":     {status.Error(codes.Unavailable, "max retries exhausted: failed after 5 attempts: rpc error: code = Unavailable desc = shard 7 has no leader just now"), "shard 7 has no leader just now"},
		"cancelled":   {status.Error(codes.Canceled, context.Canceled.Error()), "interrupted"},
		"of a client": {&client.Error{Reason: client.ReasonInvalid, Code: codes.InvalidArgument, Message: "no", Attempts: 1}, "INVALID: no"},
		"of a read":   {&client.Error{Code: codes.Unavailable, Message: "context deadline exceeded; last answer: shard 7 has no leader", Attempts: 9}, "timed out; last answer: shard 7 has no leader"},
		"new method":  {status.Error(codes.Unimplemented, "unknown method Stage"), "a node runs an earlier release that lacks this operation, so finish the upgrade first: unknown method Stage"},
		"of the rest": {errors.New("of the disk"), "of the disk"},
		"end":         {io.EOF, "EOF"},
	} {
		if got := Readable(tt.err); got.Error() != tt.want {
			t.Errorf("%s: %q, want %q", name, got, tt.want)
		}
	}
	words := Readable(noLeader)
	if status.Code(words) != codes.Unavailable || ReasonOf(status.Convert(words)) != "NOT_EXECUTED" || Unreachable(words) || !Unreachable(Readable(link("EOF"))) {
		t.Errorf("%v has lost its code or its reason", words)
	}
}

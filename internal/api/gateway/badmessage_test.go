package gateway_test

import (
	"context"
	"testing"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

func raw(bytes []byte) *emptypb.Empty {
	m := new(emptypb.Empty)
	m.ProtoReflect().SetUnknown(bytes)
	return m
}

func TestBadMessageEndsItsOwnCommand(t *testing.T) {
	t.Parallel()
	open := make(chan struct{})
	_, client := single(t, &fakeHost{forward: func(c context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		select {
		case <-open:
		case <-c.Done():
		}
		return submitted(&writv1.SubmitResponse{Version: 5}), nil
	}})
	stream, err := client.SubmitStream(ctx(t))
	must(t, err)
	must(t, stream.Send(deposit("in flight")))
	large := deposit("large")
	large.Tag, large.Command.Value = 9, make([]byte, 5<<20)
	for _, bad := range []struct {
		name    string
		message any
		tag     uint64
		reason  string
	}{
		{"a key that is not UTF-8", raw([]byte("\x12\x01\xff\x28\x07")), 7, "INVALID"},
		{"cut off", raw([]byte("\x28\x08\x12\x7f")), 8, "INVALID"},
		{"no protobuf", raw([]byte("\xff")), 0, "INVALID"},
		{"too large", large, 9, "TOO_LARGE"},
	} {
		must(t, stream.SendMsg(bad.message))
		resp, err := stream.Recv()
		if _, reason, _, _ := info(status.ErrorProto(resp.GetRejection())); err != nil || reason != bad.reason || resp.GetTag() != bad.tag {
			t.Fatalf("%s: %v, %v", bad.name, resp, err)
		}
	}
	close(open)
	if resp, err := stream.Recv(); resp.GetVersion() != 5 {
		t.Errorf("the command in flight: %v, %v", resp, err)
	}
}

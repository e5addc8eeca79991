package adminclient

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
)

// startingNode has not read the meta state yet.
type startingNode struct{ nodev1.AdminServiceClient }

func (startingNode) Status(context.Context, *nodev1.StatusRequest, ...grpc.CallOption) (*nodev1.StatusResponse, error) {
	return &nodev1.StatusResponse{Node: "n1"}, nil
}

func TestAStartingNodeDoesNotReportThatNoSagaExists(t *testing.T) {
	if list, err := Sagas(t.Context(), startingNode{}, &nodev1.ListSagasRequest{}); status.Code(err) != codes.Unavailable {
		t.Errorf("got %v, error %v", list, err)
	}
}

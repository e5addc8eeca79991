package adminclient

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "writ/proto/writ/node/v1"
)

// jobsOfVersion04 refuses the fields that version 0.4 does not know.
type jobsOfVersion04 struct{ nodev1.JobServiceClient }

func (jobsOfVersion04) StartJob(_ context.Context, req *nodev1.StartJobRequest, _ ...grpc.CallOption) (*nodev1.StartJobResponse, error) {
	if req.GetGeneratedName() {
		return nil, status.Error(codes.InvalidArgument, "StartJobRequest has a field that this node does not know: 3")
	}
	return &nodev1.StartJobResponse{Job: &nodev1.Job{Spec: req.GetSpec(), Rate: req.GetRate()}}, nil
}

func TestUnnamedJobStartsOnAnOlderNode(t *testing.T) {
	job, err := Jobs{jobsOfVersion04{}}.Start(t.Context(), &nodev1.StartJobRequest{Spec: &nodev1.JobSpec{Name: "a"}, Rate: 5, GeneratedName: true})
	if err != nil || job.GetSpec().GetName() != "a" || job.GetRate() != 5 {
		t.Errorf("got %v, %v", job, err)
	}
}

package server

import (
	"context"
	"errors"
	"testing"

	"google.golang.org/grpc"

	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/route"
	"writ/internal/node/localnode"
	nodev1 "writ/proto/writ/node/v1"
)

type neverDialed struct{}

func (neverDialed) Address(string) (string, bool) { return "never-dialed.invalid:1", true }

// The pool closes a connection under its calls if the link to their node breaks.
func TestAForwardedCallOnAClosedConnectionHasAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	pool, err := route.NewPool(route.PoolConfig{Node: "n1", Addresses: neverDialed{}, Limits: rpc.DefaultLimits()})
	if err != nil {
		t.Fatal(err)
	}
	s := &Server{Node: &localnode.Node{ID: "n1"}, Pool: pool}
	err = s.forward(t.Context(), "n2", "shard 1", call{there: func(ctx context.Context, conn *grpc.ClientConn) error {
		_ = pool.Close()
		_, err := nodev1.NewAdminServiceClient(conn).Upgrade(ctx, &nodev1.UpgradeRequest{})
		return err
	}})
	if e, ok := errors.AsType[*model.Error](err); !ok || e.Reason != model.OutcomeUnknown {
		t.Errorf("got %v", err)
	}
}

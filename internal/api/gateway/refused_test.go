package gateway_test

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	"writ/actors/client"
	"writ/base/model"
	"writ/internal/api/route"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// A client that has only ever been refused must still reach the cheapest path, and stay on it.
func TestRefusedClientKeepsItsStreamToTheLeader(t *testing.T) {
	t.Parallel()
	inRow := make(chan struct{}, 20)
	host := &fakeHost{forward: func(c context.Context, _ *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		for way, _ := grpc.Method(c); way != direct && len(inRow) > 0; {
			<-inRow
		}
		select {
		case inRow <- struct{}{}:
			return nil, model.Errorf(model.Overloaded, "busy").Retry(time.Millisecond)
		default:
			return submitted(&writv1.SubmitResponse{}), nil
		}
	}}
	w := start(t, setup{hosts: map[string]route.Executor{"n1": host, "n2": host}, leader: "n1"})
	follower, _ := w.table.Address("n2")
	leader, _ := w.table.Address("n1")
	caller, err := client.New(client.Config{Addresses: []string{follower, leader}, BackoffMin: time.Millisecond, BackoffMax: time.Millisecond})
	must(t, err)
	t.Cleanup(func() { _ = caller.Close() })
	_, err = caller.Submit(ctx(t), "account", "a", "k", &accountv1.Deposit{}, client.SubmitOptions{})
	must(t, err)
}

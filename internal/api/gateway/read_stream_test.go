package gateway_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"writ/actors/client"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

const readDirectly = writv1.EntityService_ReadStream_FullMethodName

// answerRead does what the entity's id says. By default it answers with the way that the read came.
func (w *sharedWorld) answerRead(c context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	method, _ := grpc.Method(c)
	state := packed(&accountv1.Balance{Currency: method})
	switch req.GetRead().GetEntity().GetId() {
	case "hold":
		w.held <- c
		<-c.Done()
		return nil, c.Err()
	case "refuse":
		return nil, model.Errorf(model.Invalid, "no")
	case "tenant":
		state = packed(&accountv1.Balance{Currency: req.GetTenant()})
	case "large":
		state = packed(&accountv1.Balance{Currency: method + strings.Repeat(" ", 1<<20)})
	}
	return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: &writv1.ReadResponse{State: state}}}, nil
}

func (w *sharedWorld) read(c context.Context, id string) (way string, err error) {
	got, err := w.caller.Read(c, "account", id, client.ReadOptions{})
	if err != nil {
		return "", err
	}
	balance, _ := got.State.(*accountv1.Balance)
	return strings.TrimSpace(balance.GetCurrency()), nil
}

// awaitReads reads until several reads in a row have come one way.
func (w *sharedWorld) awaitReads(t *testing.T, want string) {
	t.Helper()
	for c, row := ctx(t), 0; row < 8; row++ {
		way, err := w.read(c, "a")
		must(t, err)
		if way != want {
			row = 0
		}
	}
}

func (w *sharedWorld) wantReadRefused(c context.Context, t *testing.T, id, reason string) {
	t.Helper()
	_, err := w.read(c, id)
	if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != reason {
		t.Errorf("%v, want %s", err, reason)
	}
}

func streamedRead(id string) *writv1.ReadStreamRequest {
	return &writv1.ReadStreamRequest{Tag: 7, Read: &writv1.ReadRequest{Entity: &writv1.EntityRef{Kind: "account", Id: id}}}
}

func TestClientThatOnlyReadsFollowsTheLeader(t *testing.T) {
	t.Parallel()
	w := newSharedWorld(t, setup{}, client.Config{}, "n2", "n1")
	w.awaitReads(t, readDirectly)
	w.table.lead("n2", 2)
	w.awaitReads(t, readDirectly)
}

func TestSharedReadsEndAlone(t *testing.T) {
	t.Parallel()
	for node, ways := range map[string][2]string{"n1": {readDirectly, direct}, "n2": {forwarded, forwarded}} {
		w := newSharedWorld(t, setup{limits: func(l *rpc.Limits) { l.Command, l.Message = 1<<10, 1<<19 }}, client.Config{}, node)
		w.awaitReads(t, ways[0])
		c, cancel := context.WithCancel(ctx(t))
		go func() { _, _ = w.read(c, "hold") }()
		atHost := <-w.held
		w.await(t, ways[1])
		w.wantReadRefused(ctx(t), t, "refuse", client.ReasonInvalid)
		stream, err := w.client(node).ReadStream(ctx(t))
		must(t, err)
		for _, req := range []*writv1.ReadStreamRequest{streamedRead("large"), {Tag: 7}, streamedRead("")} {
			must(t, stream.Send(req))
			if resp, err := stream.Recv(); resp.GetTag() != 7 || codes.Code(resp.GetError().GetCode()) == codes.OK {
				t.Errorf("through %s, %v: %v, %v", node, req, resp, err)
			}
		}
		must(t, atHost.Err())
		cancel()
		<-atHost.Done()
	}
}

func TestLargeReadsLeaveTheStreams(t *testing.T) {
	t.Parallel()
	for node, ways := range map[string][3]string{
		"n1": {readDirectly, writv1.EntityService_Read_FullMethodName, direct},
		"n2": {forwarded, nodev1.NodeService_Forward_FullMethodName, forwarded},
	} {
		w := newSharedWorld(t, setup{}, client.Config{}, node)
		w.awaitReads(t, ways[0])
		for _, id := range []string{"large", "a"} {
			if way, err := w.read(ctx(t), id); way != ways[1] {
				t.Errorf("%s through %s: %s, %v", id, node, way, err)
			}
		}
		w.await(t, ways[2])
	}
}

func TestStreamedReadsAreAuthorized(t *testing.T) {
	t.Parallel()
	open := newSharedWorld(t, setup{}, client.Config{Tenant: "first"}, "n1")
	open.awaitReads(t, readDirectly)
	if tenant, err := open.read(client.WithTenant(ctx(t), "second"), "tenant"); tenant != "second" {
		t.Errorf("read for the tenant %q: %v", tenant, err)
	}

	credentials, err := auth.ParseCredentials([]byte(`{"old": "acme"}`))
	must(t, err)
	w := newSharedWorld(t, setup{credentials: credentials}, client.Config{Token: "old"}, "n1")
	w.awaitReads(t, readDirectly)
	w.wantReadRefused(client.WithTenant(ctx(t), "other"), t, "a", client.ReasonDenied)
	must(t, credentials.Use([]byte(`{"new": "acme"}`)))
	w.wantReadRefused(ctx(t), t, "a", client.ReasonUnauthenticated)
}

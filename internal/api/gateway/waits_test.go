package gateway_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"google.golang.org/grpc/metadata"

	"writ/base/model"
	"writ/base/rpc"
	"writ/base/testutil"
	"writ/internal/api/auth"
	"writ/internal/api/route"
	accountv1 "writ/proto/writ/account/v1"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// deferring is a leader that defers the reply of every command except the one with the key "approve".
func deferring(waiting chan<- error) *fakeHost {
	return &fakeHost{forward: func(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
		switch submit := req.GetSubmit(); {
		case submit.GetIdempotencyKey() == "approve":
			return submitted(&writv1.SubmitResponse{Version: 1}), nil
		case submit.GetNoWait():
			return nil, model.Errorf(model.InFlight, "pending").With(model.PendingUntil, "tomorrow")
		}
		waiting <- nil
		<-ctx.Done()
		return nil, ctx.Err()
	}}
}

func TestWaitingCallersLeaveSpaceForTheirCompletion(t *testing.T) {
	t.Parallel()
	const callers = 24
	limited, two := `{"t": {"tenant": "default", "limits": {"in_flight": 5}}}`, `{"t": "default", "u": "other"}`
	smallCalls := func(l *rpc.Limits) { l.InFlight = 8 }
	for name, tt := range map[string]struct {
		limit, tokens, call string
		limits              func(*rpc.Limits)
		payload             int
		// spread sends the calls through two nodes, so that only the leader reaches its limit.
		spread, ownConnection bool
	}{
		"tenant":          {limit: "tenant.in_flight", tokens: limited},
		"tenant, reads":   {limit: "tenant.in_flight", tokens: limited, call: "read"},
		"tenant, cancels": {limit: "tenant.in_flight", tokens: limited, call: "cancel"},
		"node":            {limit: "gateway.InFlight", limits: smallCalls},
		"fair share":      {limit: "gateway.InFlight", limits: smallCalls, tokens: two},
		"leader":          {limit: "gateway.InFlight", limits: smallCalls, spread: true},
		"bytes": {limit: "gateway.InFlightBytes", payload: 60 << 10, limits: func(l *rpc.Limits) {
			l.Command, l.Message, l.InFlightBytes = 64<<10, 128<<10, 512<<10
		}},
		"streams of a connection": {limit: "gateway.ConnectionStreams", limits: func(l *rpc.Limits) { l.ConnectionStreams = 16 }},
		"connections":             {limit: "gateway.Connections", limits: func(l *rpc.Limits) { l.Connections = 8 }, ownConnection: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			settled := make(chan error, 2*callers) // nil for a call that waits
			s := setup{hosts: map[string]route.Executor{"n1": echoes(1), "n2": echoes(1), "n3": deferring(settled)}, leader: "n3", limits: tt.limits}
			if tt.tokens != "" {
				var err error
				s.credentials, err = auth.ParseCredentials([]byte(tt.tokens))
				must(t, err)
			}
			c, as := start(t, s), metadata.AppendToOutgoingContext(ctx(t), "authorization", "Bearer t")
			call := func(node, key string) (err error) {
				client, req := c.client(node), deposit(key)
				if tt.ownConnection {
					address, _ := c.table.Address(node)
					conn := dial(t, address)
					defer func() { _ = conn.Close() }()
					client = writv1.NewEntityServiceClient(conn)
				}
				req.Command = packed(&accountv1.Deposit{Currency: strings.Repeat("x", tt.payload)})
				switch {
				case key == "approve" || tt.call == "":
					_, err = client.Submit(as, req)
				case tt.call == "read":
					_, err = client.Read(as, &writv1.ReadRequest{Entity: req.GetEntity(), MinVersion: 9})
				default:
					_, err = client.Cancel(as, &writv1.OutcomeRequest{Entity: req.GetEntity(), IdempotencyKey: key, CommandType: "writ.account.v1.Deposit"})
				}
				return err
			}
			waits := 0
			for i := range callers {
				node := "n1"
				if tt.spread && i%2 == 1 {
					node = "n2"
				}
				go func() { settled <- call(node, fmt.Sprint("k", i)) }()
				err := <-settled
				if err == nil {
					waits++
					continue
				}
				_, reason, details, retry := info(err)
				unknown := reason == string(model.OutcomeUnknown) && details[model.PendingUntil] != ""
				if details["limit"] != tt.limit || retry <= 0 || unknown != (tt.call == "") {
					t.Fatalf("caller %d: %v, with the details %v", i, err, details)
				}
				if tt.ownConnection { // a closed connection counts until the server notices
					testutil.WaitUntil(t, "the end of a connection", func() bool { return c.servers[node].Connections().Stats().Clients <= waits })
				}
			}
			if err := call("n1", "approve"); err != nil || waits < 2 {
				t.Errorf("beside %d waiting calls the completing command got %v", waits, err)
			}
		})
	}
}

func TestWaitingCommandsLeaveSpaceOnTheirStream(t *testing.T) {
	t.Parallel()
	const window = 4
	c := start(t, setup{
		hosts: map[string]route.Executor{"n1": deferring(make(chan error, 2*window))}, leader: "n1",
		limits: func(l *rpc.Limits) { l.StreamInFlight = window },
	})
	stream, err := c.client("n1").SubmitStream(ctx(t))
	must(t, err)
	for i := range 2 * window {
		must(t, stream.Send(deposit(fmt.Sprint("k", i))))
	}
	approve := deposit("approve")
	approve.Tag = 1
	must(t, stream.Send(approve))
	for {
		answer, err := stream.Recv()
		must(t, err)
		if answer.GetTag() == 1 {
			if answer.GetRejection() != nil {
				t.Error(answer.GetRejection())
			}
			return
		}
	}
}

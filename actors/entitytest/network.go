package entitytest

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/test/bufconn"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/base/model"
	"writ/base/rpc"
	"writ/internal/api/auth"
	"writ/internal/api/gateway"
	"writ/persistence"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
)

// network delivers calls and events to the node, at the times that the scheduler chooses.
type network struct {
	world    *World
	server   *grpc.Server
	entities *gateway.EntityService
	catalog  *gateway.CatalogService
	listener atomic.Pointer[bufconn.Listener]

	mu sync.Mutex
	// decided holds the commands whose outcomes are stored under an idempotency key.
	decided []decidedCommand
	// postponed holds the lanes whose last delivery the destination's handler put off with entity.NotYet.
	postponed map[persistence.LaneName]notYet
}

type decidedCommand struct {
	*nodev1.ForwardRequest
	sentAt time.Time
}

type notYet struct {
	changes uint64 // how many changes the store had applied when the handler returned NotYet
	why     error
}

// serve starts a gateway for the node's kinds. The gateway survives crashes, as if it ran on another node.
func (n *network) serve() error {
	registry, limits := n.world.node.Load().registry, rpc.DefaultLimits()
	entities, err := gateway.NewEntityService(gateway.EntityConfig{
		Registry: registry, Forwarder: n, Credentials: auth.OpenCredentials(), Limits: limits,
		Logger: slog.New(logHandler{runLog: n.world.runLog}),
	})
	if err != nil {
		return err
	}
	// Use a plain gRPC server. The keepalive pings of gateway.Server would slow down a test that advances the
	// virtual clock by days.
	server := grpc.NewServer(grpc.MaxRecvMsgSize(limits.Message), grpc.MaxSendMsgSize(limits.Message))
	writv1.RegisterEntityServiceServer(server, entities)
	catalog := gateway.NewCatalogService(entities, n.world.newCatalog(n.world.node.Load()))
	writv1.RegisterCatalogServiceServer(server, catalog)
	listener := bufconn.Listen(32 << 10)
	n.listener.Store(listener)
	n.close()
	n.server, n.entities, n.catalog = server, entities, catalog
	go func() { _ = server.Serve(listener) }() // Serve returns when close stops the server
	return nil
}

func (n *network) close() {
	if n.server != nil {
		n.server.Stop()
	}
}

func (n *network) connect() (*client.Client, error) {
	return client.New(client.Config{
		Addresses: []string{"127.0.0.1:1"}, // never dialed, because Dial ignores it
		Dial:      func(ctx context.Context, _ string) (net.Conn, error) { return n.listener.Load().DialContext(ctx) },
		// Use unary calls, to avoid the pings of a shared stream. Keep the client's backoff shorter than any
		// retry delay that a handler can request. The client then always waits for the handler's delay, so the
		// backoff's random jitter cannot affect the test.
		Unary: true, BackoffMin: 5 * time.Millisecond, BackoffMax: 5 * time.Millisecond,
	})
}

// reach waits until the test's scheduler lets the named request arrive, and then runs the function "call" on
// the current node. If the node crashes meanwhile, reach retries. Leaving the retry to the client would make
// the test unrepeatable, because the client's backoff is random.
func reach[R any](ctx context.Context, w *World, name string, call func(*node) (*R, error)) (*R, error) {
	for {
		if _, err := w.scheduler.travel(ctx, name, ""); err != nil {
			return nil, err
		}
		n := w.node.Load()
		if n.leadership.Context().Err() != nil {
			return nil, entity.Errorf(entity.NotExecuted, "the node has not started")
		}
		if res, err := call(n); err == nil || n.leadership.Context().Err() == nil {
			return res, err
		}
	}
}

// Route implements gateway.Forwarder.
func (n *network) Route(ctx context.Context, req *nodev1.ForwardRequest) (*nodev1.ForwardResponse, error) {
	submit, read := req.GetSubmit(), req.GetRead()
	// Leave the idempotency key out of the call's name. The test's scheduler orders calls by name, so a random
	// key would make the test unrepeatable.
	name := fmt.Sprint("call ", req.GetTenant(), submit.GetEntity(), submit.GetCommand(), read)
	return reach(ctx, n.world, name, func(at *node) (*nodev1.ForwardResponse, error) {
		if read.GetConsistency() == writv1.Consistency_STALE {
			res, err := at.runtime.ReadStale(0, req.GetTenant(), read)
			return &nodev1.ForwardResponse{Answer: &nodev1.ForwardResponse_Read{Read: res}}, err
		}
		sentAt := time.Now()
		res, err := at.runtime.Forward(ctx, req)
		if err == nil && submit != nil && at.deduplicates(submit) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.decided = append(n.decided, decidedCommand{req, sentAt})
		}
		return res, err
	})
}

func (n *node) deduplicates(req *writv1.SubmitRequest) bool {
	def := n.registry.Kind(req.GetEntity().GetKind())
	if def == nil {
		return false
	}
	h := def.Command(string(req.GetCommand().MessageName()))
	return h != nil && !h.AtLeastOnce
}

// recognizes reports whether a repetition of a command must have no effect. One without a time of issue, such as a
// webhook's, is new once its window has passed.
func (n *node) recognizes(c decidedCommand) bool {
	req := c.GetSubmit()
	if !n.deduplicates(req) {
		return false
	}
	return req.GetIssuedAt() != nil || time.Since(c.sentAt) < cmp.Or(n.registry.Kind(req.GetEntity().GetKind()).Window(), defaultWindow)
}

// DeliverBatch implements actors.Transport. It schedules each lane separately.
func (n *network) DeliverBatch(ctx context.Context, req *nodev1.DeliverBatchRequest, answered func(int, *nodev1.DeliverResponse, error)) error {
	// Cancel these deliveries when the current leadership ends, because the next leader sends the same events
	// again. The test's scheduler identifies a pending delivery by a name, and both copies would have the same
	// one.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.world.node.Load().leadership.Context(), cancel)()
	var lanes sync.WaitGroup
	var answering sync.Mutex
	for i, lane := range req.GetLanes() {
		lanes.Go(func() {
			answer, err := n.carry(ctx, lane)
			answering.Lock()
			defer answering.Unlock()
			answered(i, answer, err)
		})
	}
	lanes.Wait()
	return nil
}

func (n *network) carry(ctx context.Context, req *nodev1.DeliverRequest) (*nodev1.DeliverResponse, error) {
	// Deliver a purge request (cleanup after a deleted entity) or a saga's query at once, bypassing the scheduler.
	// Neither is in a lane.
	if req.GetPurge() != nil || req.GetRows()[0].GetRequest().GetQuery() {
		return n.deliver(ctx, req)
	}
	events, delay := n.world.injector.intercept(req.GetRows())
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	lane := laneOf(events[0])
	draw, err := n.world.scheduler.travel(ctx, fmt.Sprintf("event %v %020d", lane.Source, events[0].GetSequence()), lane.Destination.Kind)
	if err != nil {
		return nil, err
	}
	// In a run with random delays (see [Shuffle]), deliver only a random prefix of the events. The emitter
	// sends the rest again, which lets events of other lanes arrive in between.
	answer, err := n.deliver(ctx, &nodev1.DeliverRequest{Rows: events[:len(events)-int(draw%uint64(len(events)))], Stamp: req.GetStamp()})
	if err == nil && n.world.injector.losesAck(events[0]) {
		return nil, entity.Errorf(entity.OutcomeUnknown, "the test has lost the acknowledgement")
	}
	stalled := err != nil && n.world.external.functions.stall(lane) != notStalled
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.postponed, lane)
	if stalled || entity.ReasonOf(err) == entity.NotYet {
		n.postponed[lane] = notYet{n.world.changes(), err}
	}
	return answer, err
}

func (n *network) deliver(ctx context.Context, lane *nodev1.DeliverRequest) (answer *nodev1.DeliverResponse, err error) {
	req := &nodev1.DeliverBatchRequest{Lanes: []*nodev1.DeliverRequest{lane}}
	if failed := n.world.node.Load().runtime.DeliverBatch(ctx, req, func(_ int, a *nodev1.DeliverResponse, e error) { answer, err = a, e }); failed != nil {
		return nil, failed
	}
	return answer, err
}

func (n *network) waits(lane persistence.LaneName) notYet {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.postponed[lane]
}

func (n *network) forget(lane persistence.LaneName) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.postponed, lane)
}

func (n *network) commands() []decidedCommand {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.decided
}

func laneOf(event *recordv1.Row) persistence.LaneName {
	return persistence.LaneName{Source: model.RefOf(event.GetSource()), Destination: model.RefOf(event.GetDestination())}
}

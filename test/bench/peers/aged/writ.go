package aged

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/process"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/bench/peers/metrics"
	testingv1 "writ/test/proto/writ/testing/v1"
)

const (
	// orderKind is the kind of test/bench/agednode that holds the stored orders.
	orderKind = "sale"
	// mergeGauge has the bytes of the runs that are due for a merge.
	mergeGauge = "writ_store_merge_backlog_bytes"
	// restPeriod is how long a filled cluster must have neither splits nor merges. It is longer than the time between
	// two flushes, which can cause both.
	restPeriod  = 25 * time.Second
	fillClients = 512
	// midnight is the Unix time at which the timers of the shape shop are due: the start of the year 2050.
	midnight = 2524608000
)

// writ is a cluster of test/bench/agednode with default settings.
type writ struct {
	*cluster
	program    string
	flags      []string
	nodes      []process.NodeConfig
	grpc, http []string
	// kind and shape are those of the orders that clients send.
	kind  string
	shape shape
	// ahead moves the clocks of the nodes and clients. It needs the binary with the build tag faults.
	ahead time.Duration
}

func newWrit(c *cluster) *writ {
	w := &writ{cluster: c, program: c.binary, flags: []string{"--http-api", "on"}, kind: orderKind, shape: c.setup.shape}
	if c.setup.shape == carts {
		w.kind = "cart"
		w.flags = append(w.flags, "--cart-idle=720h", "--cart-retention=720h")
	}
	if c.setup.shape == inWorker {
		w.flags = append(w.flags, "--order-in-worker")
	}
	if c.setup.shards > 0 {
		w.flags = append(w.flags, "--shards", strconv.Itoa(c.setup.shards))
	}
	if c.setup.system == lastRelease {
		w.program += "-release"
	} else {
		w.flags = append(w.flags, c.nodeFlags...)
	}
	var addrs []string
	for i := range len(c.hosts) * process.AddrsPerNode {
		addrs = append(addrs, fmt.Sprint("127.0.0.1:", c.port+i))
	}
	w.nodes = process.Layout("aged", "", addrs)
	for i, n := range w.nodes {
		w.nodes[i].Dir = c.hosts[i].dataDir()
		w.grpc = append(w.grpc, n.GRPC)
		w.http = append(w.http, n.HTTP)
	}
	return w
}

func (w *writ) startNode(i int) error {
	var env []string
	if w.ahead > 0 {
		env = []string{"WRIT_CLOCK=" + w.ahead.String()}
	}
	return w.hosts[i].start(append([]string{w.program}, w.nodes[i].Args(w.flags...)...), append(process.Throwaway(), env...)...)
}

func (w *writ) start(ctx context.Context) error {
	for i := range w.nodes {
		if err := w.startNode(i); err != nil {
			return err
		}
	}
	for i, n := range w.nodes {
		if err := w.hosts[i].server.Await(ctx, readyInterval, n.Ready); err != nil {
			return err
		}
	}
	return nil
}

// command runs a subcommand against the cluster.
func (w *writ) command(ctx context.Context, args ...string) error {
	_, err := process.Run(ctx, w.commandLine(args...))
	return err
}

func (w *writ) commandLine(args ...string) process.Command {
	return process.Command{Args: append([]string{w.program}, args...), Env: []string{"WRIT_ADDR=" + strings.Join(w.grpc, ",")}}
}

func (w *writ) status(ctx context.Context, node int) (*nodev1.StatusResponse, error) {
	return w.ask(ctx, node, &nodev1.StatusRequest{})
}

func (w *writ) ask(ctx context.Context, node int, req *nodev1.StatusRequest) (*nodev1.StatusResponse, error) {
	conn, err := grpc.NewClient("passthrough:///"+w.grpc[node], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close() }()
	status, err := nodev1.NewAdminServiceClient(conn).Status(ctx, req)
	if err != nil {
		return nil, err
	}
	return status, adminclient.KnowsShards(status)
}

// await repeats a check until it succeeds. It fails if a node exits.
func (w *writ) await(ctx context.Context, check func(context.Context) error) error {
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		if err := w.exited(); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(200 * time.Millisecond):
		}
	}
}

// replicated succeeds if every node serves a voting replica of every shard.
func (w *writ) replicated(ctx context.Context) error {
	for i, n := range w.nodes {
		status, err := w.status(ctx, i)
		if err != nil {
			return err
		}
		for _, s := range status.GetShards() {
			if !s.GetLocal() || s.GetState() != "serving" || s.GetLeader() == "" || len(s.GetVoters()) != len(w.nodes) || len(s.GetLearners()) > 0 {
				return fmt.Errorf("on %s, shard %d is %q, with the voters %q", n.ID, s.GetShard(), s.GetState(), s.GetVoters())
			}
		}
	}
	return nil
}

// settled succeeds if no shard splits, and all replicas and leaders are in their places.
func (w *writ) settled(ctx context.Context) error {
	status, err := w.status(ctx, 0)
	switch {
	case err != nil:
		return err
	case len(status.GetMeta().GetSplits()) > 0:
		return errors.New("shards are splitting")
	case !adminclient.LeadersSettled(status):
		return errors.New("the leaders are not balanced")
	}
	return w.replicated(ctx)
}

func (w *writ) settle(ctx context.Context) error { return w.await(ctx, w.settled) }

func (w *writ) inspect(ctx context.Context) (c condition, _ error) {
	status, err := w.status(ctx, 0)
	if err != nil {
		return c, err
	}
	c.shards = len(status.GetShards())
	for _, s := range status.GetShards() {
		c.events += float64(s.GetWaitingEvents())
	}
	nodes, err := w.scrape(ctx)
	for _, m := range nodes {
		c.mergeBytes = max(c.mergeBytes, metrics.Scrapes{m}.Sum(mergeGauge))
	}
	return c, err
}

// problems returns the codes of the cluster's problems.
func (w *writ) problems(ctx context.Context) (codes []string, _ error) {
	status, err := w.ask(ctx, 0, &nodev1.StatusRequest{Links: true})
	for _, p := range status.GetProblems() {
		codes = append(codes, p.GetCode())
	}
	return codes, err
}

func (w *writ) scrape(ctx context.Context) (metrics.Scrapes, error) {
	return metrics.Scrape(ctx, process.DirectClient(), "http", w.http)
}

func (w *writ) fill(ctx context.Context) error {
	if w.memoryMB > 0 { // the default budget under that limit, which decides the size of flushes
		w.flags = append([]string{"--memory-max-mb", strconv.Itoa(max(w.memoryMB/2, 128))}, w.flags...)
	}
	if err := w.serve(ctx); err != nil {
		return err
	}
	if w.setup.shards > 0 {
		if err := w.command(ctx, "cluster", "split", "--auto", "off"); err != nil {
			return err
		}
	}
	if err := w.fillOrders(ctx); err != nil {
		return err
	}
	if err := w.fillSagas(ctx); err != nil {
		return err
	}
	var restingSince time.Time
	return w.await(ctx, func(ctx context.Context) error {
		now, err := w.inspect(ctx)
		err = errors.Join(err, w.settled(ctx))
		if err != nil || now.mergeBytes > 0 || now.events > 0 || restingSince.IsZero() {
			restingSince = time.Now()
		}
		if err == nil && w.setup.orders+w.setup.sagas > 0 && time.Since(restingSince) < restPeriod {
			return errors.New("splits or merges have not ended")
		}
		return err
	})
}

func (w *writ) fillOrders(ctx context.Context) error {
	s, err := w.connect(ctx)
	if err != nil {
		return err
	}
	defer s.close()
	t := traffic{store: s, size: w.size}
	return repeat(ctx, "orders", w.setup.orders-w.inherited, fillClients, func(ctx context.Context, number int) error {
		ctx, cancel := context.WithTimeout(ctx, w.patience)
		defer cancel()
		return w.await(ctx, func(ctx context.Context) error { return t.createNumber(ctx, w.inherited+number) })
	})
}

func (w *writ) fillSagas(ctx context.Context) error {
	if w.setup.sagas == 0 {
		return nil
	}
	shop, err := w.OpenShop(ctx, w.program, w.grpc, w.http, w.shape == inWorker)
	if err != nil {
		return err
	}
	defer shop.Close()
	began := time.Now()
	if err := repeat(ctx, "sagas", w.setup.sagas, w.clients, func(ctx context.Context, _ int) error { return shop.Place(ctx) }); err != nil {
		return err
	}
	took := time.Since(began).Round(time.Second)
	return errors.Join(shop.Audit(ctx), os.WriteFile(w.fillTimeFile(), []byte(took.String()), 0o600))
}

// repeat makes a call for each number from 1 to total, and logs every tenth of the way.
func repeat(ctx context.Context, what string, total, clients int, call func(ctx context.Context, number int) error) error {
	began := time.Now()
	var taken atomic.Int64
	running, ctx := errgroup.WithContext(ctx)
	for range clients {
		running.Go(func() error {
			for number := int(taken.Add(1)); number <= total; number = int(taken.Add(1)) {
				if err := call(ctx, number); err != nil {
					return err
				}
				if number%max(total/10, 10_000) == 0 {
					log.Printf("%d of %d %s after %v", number, total, what, time.Since(began).Round(time.Second))
				}
			}
			return nil
		})
	}
	return running.Wait()
}

func (w *writ) connect(context.Context) (store, error) { return w.open() }

func (w *writ) open() (_ *writStore, err error) {
	s := &writStore{kind: w.kind, shape: w.shape, ahead: w.ahead}
	s.client, err = client.New(client.Config{Addresses: w.grpc, Troubled: func(e *client.Error) {
		if e.Reason == client.ReasonOverloaded {
			s.overloaded.Add(1)
		}
	}})
	return s, err
}

// writStore calls through Writ's Go client.
type writStore struct {
	client     *client.Client
	kind       string
	shape      shape
	ahead      time.Duration
	overloaded atomic.Int64
}

func (s *writStore) create(ctx context.Context, o order) (int64, error) {
	if s.shape == sagas {
		return s.submit(ctx, o.id, o.key, &testingv1.Act{ToId: o.customer, Text: o.text})
	}
	command := &testingv1.Order{To: &testingv1.Address{Street: o.customer}, Notes: []string{o.text}}
	if s.shape == shop {
		command.Gift = true
		command.AmountMinor = midnight
	}
	return s.submit(ctx, o.id, o.key, command)
}

// act runs a special form of the saga on a new order.
func (s *writStore) act(ctx context.Context, what string) error {
	_, err := s.submit(ctx, newKey(), newKey(), &testingv1.Act{What: what, ToId: what})
	return err
}

func (s *writStore) update(ctx context.Context, id, key string) (int64, error) {
	return s.submit(ctx, id, key, &testingv1.Order{})
}

func (s *writStore) submit(ctx context.Context, id, key string, command proto.Message) (int64, error) {
	outcome, err := s.client.Submit(ctx, s.kind, id, key, command, client.SubmitOptions{IssuedAt: time.Now().Add(s.ahead)})
	if err != nil {
		return 0, err
	}
	sum, _ := outcome.Reply.(*testingv1.Sum)
	return sum.GetAmountMinor(), nil
}

func (s *writStore) read(ctx context.Context, id string) (string, error) {
	found, err := s.client.Read(ctx, s.kind, id, client.ReadOptions{})
	if err != nil {
		return "", err
	}
	state, _ := found.State.(*testingv1.Order)
	return strings.Join(state.GetNotes(), ""), nil
}

func (s *writStore) find(ctx context.Context, customer string) ([]string, error) {
	return s.list(ctx, client.ListOptions{Index: "customer", Value: customer, States: true})
}

func (s *writStore) listFrom(ctx context.Context, customer string) ([]string, error) {
	return s.list(ctx, client.ListOptions{Index: "customer", From: customer, States: true, PageSize: rangeSize})
}

func (s *writStore) list(ctx context.Context, options client.ListOptions) (ids []string, _ error) {
	page, err := client.ListPage(ctx, s.client, entity.Name[*testingv1.Order](s.kind), options)
	for _, e := range page.Entities {
		ids = append(ids, e.ID)
	}
	return ids, err
}

func (s *writStore) refusals() int64 { return s.overloaded.Load() }

func (s *writStore) close() { _ = s.client.Close() }

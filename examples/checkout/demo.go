package main

import (
	"context"
	_ "embed" // for sinks.json
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	checkoutv1 "writ/proto/writ/checkout/v1"
	"writ/sharding"
	"writ/test/chaos"
	"writ/test/servers"
)

//go:embed sinks.json
var sinksJSON string

const (
	orders   = 40
	declined = orders / 10
	inStock  = 30
	refunded = orders - declined - inStock
	price    = 2500
	unlucky  = "order-15" // the node that charges it is killed
)

type audience interface {
	servers.T
	Logf(format string, args ...any)
}

// stage is the cluster of the demo.
type stage struct {
	audience
	dir   string
	nodes *chaos.Process
	cli   chaos.CLI
	addrs []string
}

func demo(ctx context.Context, t audience) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	t.Logf("Starting PostgreSQL, a Kafka broker, a mail server, a card processor and three nodes.")
	db, broker, smtp, web := servers.Postgres(t), servers.Kafka(t, 3, "orders"), servers.Listen(t), servers.Listen(t)
	db.Query(t, "create table orders (id text, status text, cents bigint)") // no key: a duplicate would show
	s := newStage(ctx, t, db.URL)
	killed := make(chan error, 1)
	kill := sync.OnceFunc(func() { killed <- s.killCaller(ctx) })
	box, cards := &mailbox{}, &processor{statuses: map[string]int{}, meanwhile: func(order string) {
		if order == unlucky {
			kill()
		}
	}}
	go box.serve(smtp)
	go func() { _ = http.Serve(web, cards) }()
	s.define(ctx, strings.NewReplacer("PROCESSOR", web.Addr().String(), "BROKER", broker.ListenAddrs()[0], "MAILBOX", smtp.Addr().String()).Replace(sinksJSON))

	t.Logf("Placing %d orders for %d teapots. %d cards have expired, and the processor loses every first answer.", orders, inStock, declined)
	s.order(ctx)
	select {
	case err := <-killed:
		s.must(err)
	case <-ctx.Done():
		s.must(ctx.Err())
	}
	report, err := s.cli.Audit(ctx, strings.Join(s.addrs, ",")) // waits until all events have arrived
	s.must(err)
	s.must(report.Verdict())

	var records []string
	for _, record := range servers.Records(t, broker, "orders") {
		records = append(records, string(record.Headers[0].Value)) // id
	}
	books := db.Query(t, `select count(*) from orders where status = 'CONFIRMED'; select count(*) from orders where status = 'REFUNDED';
		select count(*) from orders where status = 'DECLINED'; select sum(cents) from orders where status = 'CONFIRMED'`)
	money, mails := cards.sum(), box.received()
	t.Logf("")
	t.Logf("processor   %d charges and %d refunds in %d requests: %d cents", money.charges, money.refunds, money.requests, money.cents)
	t.Logf("PostgreSQL  %s confirmed, %s refunded, %s declined: %s cents", books[0], books[1], books[2], books[3])
	t.Logf("Kafka       %d events in %d records", distinct(records), len(records))
	t.Logf("mail        %d Message-IDs in %d mails", distinct(mails), len(mails))
	got := fmt.Sprint(money.charges, money.refunds, money.cents, books, distinct(records), distinct(mails))
	if want := fmt.Sprint(inStock+refunded, refunded, inStock*price, []int{inStock, refunded, declined, inStock * price}, orders, orders); got != want {
		t.Fatalf("the systems hold %s, and should hold %s", got, want)
	}
	t.Logf("\nNo card was charged twice, and the books agree with the processor.")
}

func distinct(ids []string) int { return len(slices.Compact(slices.Sorted(slices.Values(ids)))) }

func (s *stage) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatalf("%v", err)
	}
}

// newStage starts this very program three times, as nodes.
func newStage(ctx context.Context, t audience, database string) *stage {
	s := &stage{audience: t}
	var err error
	s.cli.Binary, err = os.Executable()
	s.must(err)
	s.dir, err = os.MkdirTemp("", "writ-checkout-")
	s.must(err)
	t.Cleanup(func() { _ = os.RemoveAll(s.dir) })
	secrets := filepath.Join(s.dir, "secrets")
	s.must(os.Mkdir(secrets, 0o700))
	s.must(os.WriteFile(filepath.Join(secrets, "books"), []byte(database), 0o600))
	s.nodes, err = chaos.NewProcess(chaos.ProcessConfig{Binary: s.cli.Binary, Dir: s.dir, Cluster: "shop", Args: []string{"--secrets", secrets}})
	s.must(err)
	t.Cleanup(func() { _ = s.nodes.Close() })
	for _, node := range s.nodes.Nodes() {
		s.must(s.nodes.Start(node))
		s.addrs = append(s.addrs, s.nodes.Addrs(node).GRPC)
	}
	s.must(chaos.AwaitReady(ctx, s.nodes, s.nodes.Nodes()...))
	return s
}

func (s *stage) define(ctx context.Context, sinks string) {
	file := filepath.Join(s.dir, "sinks.json")
	s.must(os.WriteFile(file, []byte(sinks), 0o600))
	result, err := s.cli.Run(ctx, "sinks", "set", "-f", file, "--addr", strings.Join(s.addrs, ","))
	if s.must(err); result.Code != 0 {
		s.Fatalf("writ sinks set: %s", result.Stderr)
	}
}

func (s *stage) order(ctx context.Context) {
	writ, err := client.New(client.Config{Addresses: s.addrs})
	s.must(err)
	defer func() { _ = writ.Close() }()
	_, err = writ.Submit(ctx, "stock", "teapot", "delivery-1", &checkoutv1.Restock{Count: inStock}, client.SubmitOptions{})
	s.must(err)
	for n := 1; n <= orders; n++ {
		order := &checkoutv1.Place{Item: "teapot", AmountMinor: price, Card: "valid", Email: fmt.Sprintf("customer%d@example.com", n)}
		if n%10 == 0 {
			order.Card = "expired"
		}
		_, err = writ.Submit(ctx, "order", fmt.Sprint("order-", n), "place", order, client.SubmitOptions{})
		s.must(err)
	}
}

// killCaller kills the node that waits for the answer to the unlucky charge, and starts it again.
func (s *stage) killCaller(ctx context.Context) error {
	links, err := chaos.Dial(s.nodes)
	if err != nil {
		return err
	}
	defer func() { _ = links.Close() }()
	leaders, err := links.Leaders(ctx, s.nodes.Nodes())
	if err != nil {
		return err
	}
	victim := leaders[sharding.Locate(uint32(len(leaders)), entity.Ref{Tenant: "default", Kind: "payments", ID: unlucky})]
	s.Logf("The card of %s is charged, and %s waits for the answer: kill -9 %[2]s.", unlucky, victim)
	if err := errors.Join(s.nodes.Kill(victim), s.nodes.Start(victim)); err != nil {
		return err
	}
	return chaos.AwaitReady(ctx, s.nodes, s.nodes.Nodes()...)
}

package main

import (
	"context"
	_ "embed" // for sinks.json
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"

	"writ/actors/client"
	checkoutv1 "writ/proto/writ/checkout/v1"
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
	unlucky  = "order-15" // the demo kills the node that charges this order
)

func demo(ctx context.Context, t audience) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	t.Logf("Starting PostgreSQL, a Kafka broker, a mail server, a card processor and three nodes.")
	s := newStage(t)
	url := servers.Postgres(s).URL
	db, err := pgx.Connect(ctx, url)
	s.must(err)
	s.Cleanup(func() { _ = db.Close(ctx) })
	// The table has no primary key, so a duplicate would be visible.
	_, err = db.Exec(ctx, "create table orders (id text, status text, cents bigint)")
	s.must(err)
	broker, smtp, web := s.startKafka(), servers.Listen(s), servers.Listen(s)
	s.startCluster(ctx, url)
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
	s.must(s.writ(ctx, "audit", "--deep", "--wait", "2m", "--addr", strings.Join(s.addrs, ","))) // waits until all events have arrived

	records, books := s.publishedIDs(ctx, broker), make([]int, 4)
	s.must(db.QueryRow(ctx, `select count(*) filter (where status = 'CONFIRMED'), count(*) filter (where status = 'REFUNDED'),
		count(*) filter (where status = 'DECLINED'), coalesce(sum(cents) filter (where status = 'CONFIRMED'), 0)::bigint from orders`,
	).Scan(&books[0], &books[1], &books[2], &books[3]))
	money, mails := cards.sum(), box.received()
	t.Logf("")
	t.Logf("processor   %d charges and %d refunds in %d requests: %d cents", money.charges, money.refunds, money.requests, money.cents)
	t.Logf("PostgreSQL  %d confirmed, %d refunded, %d declined: %d cents", books[0], books[1], books[2], books[3])
	t.Logf("Kafka       %d events in %d records", distinct(records), len(records))
	t.Logf("mail        %d Message-IDs in %d mails", distinct(mails), len(mails))
	got := fmt.Sprint(money.charges, money.refunds, money.cents, books, distinct(records), distinct(mails))
	if want := fmt.Sprint(inStock+refunded, refunded, inStock*price, []int{inStock, refunded, declined, inStock * price}, orders, orders); got != want {
		t.Fatalf("the systems hold %s, and should hold %s", got, want)
	}
	t.Logf("\nNo card was charged twice, and the books agree with the processor.")
}

func distinct(ids []string) int { return len(slices.Compact(slices.Sorted(slices.Values(ids)))) }

func (s *stage) define(ctx context.Context, sinks string) {
	file := filepath.Join(s.dir, "sinks.json")
	s.must(os.WriteFile(file, []byte(sinks), 0o600))
	s.must(s.writ(ctx, "sinks", "set", "-f", file, "--addr", strings.Join(s.addrs, ",")))
}

func (s *stage) order(ctx context.Context) {
	writ, err := client.New(client.Config{Addresses: s.addrs})
	s.must(err)
	defer func() { _ = writ.Close() }()
	_, err = writ.Submit(ctx, "stock", "teapot", "delivery-1", &checkoutv1.Restock{Count: inStock}, client.SubmitOptions{})
	s.must(err)
	s.post(ctx, "order-1")

	told, errs := make([]checkoutv1.Order_Status, orders+1), make([]error, orders+1)
	var customers sync.WaitGroup
	for n := 2; n <= orders; n++ {
		customers.Go(func() {
			order := &checkoutv1.Place{Item: "teapot", AmountMinor: price, Card: "valid", Email: fmt.Sprintf("customer%d@example.com", n)}
			if n%10 == 0 {
				order.Card = "expired"
			}
			reply, _, err := client.Call(ctx, writ, placing(), fmt.Sprint("order-", n), "place", order)
			told[n], errs[n] = reply.GetStatus(), err
			if err == nil && told[n] != checkoutv1.Order_CHARGING && (told[n] == checkoutv1.Order_DECLINED) != (n%10 == 0) {
				errs[n] = fmt.Errorf("order %d with the %s card is %v", n, order.GetCard(), told[n])
			}
		})
	}
	customers.Wait()
	s.must(errors.Join(errs...))
	count := map[checkoutv1.Order_Status]int{}
	for _, status := range told[2:] {
		count[status]++
	}
	s.Logf("The other customers are told: %v", count)
}

// post places an order as a web shop would: one request, whose response has the result of the charge.
func (s *stage) post(ctx context.Context, id string) {
	path := "/v1/order/" + id + "/Place"
	body := fmt.Sprintf(`{"item": "teapot", "amount_minor": %d, "card": "valid", "email": "customer1@example.com"}`, price)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.nodes.Addrs("n1").HTTP+path, strings.NewReader(body))
	s.must(err)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Idempotency-Key", "place")
	res, err := http.DefaultClient.Do(req)
	s.must(err)
	defer func() { _ = res.Body.Close() }()
	var answer struct{ Reply struct{ Status string } }
	s.must(json.NewDecoder(res.Body).Decode(&answer))
	if answer.Reply.Status != "CONFIRMED" {
		s.Fatalf("POST %s: %s, and the order is %q", path, res.Status, answer.Reply.Status)
	}
	s.Logf("POST %s returns %s.", path, answer.Reply.Status)
}

// killCaller kills the node that is calling the payment processor for one chosen order, and then restarts that
// node.
func (s *stage) killCaller(ctx context.Context) error {
	victim, err := s.leader(ctx, "payments", unlucky)
	if err != nil {
		return err
	}
	s.Logf("The card of %s is charged, and %s waits for the answer: kill -9 %[2]s.", unlucky, victim)
	return errors.Join(s.nodes.Kill(victim), s.nodes.Start(victim), chaos.AwaitReady(ctx, s.nodes, s.nodes.Nodes()...))
}

package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"writ/base/testutil"
	"writ/internal/tools/process"
)

// These name the rows that run the order of examples/sagas, and their loads.
const (
	ordersOn    = "orders on "
	onDBOS      = "DBOS"
	inGo        = ", Go worker"
	inPython    = ", Python worker"
	ofOneClient = ": with one client"
	ofClients   = ": with 64 clients"
)

// The shop that every system runs.
const (
	items        = 16
	initialStock = 1_000_000_000
	priceCents   = 450
	// declined is the reason in the response to an order that the vendor has refused.
	declined = "REQUEST_DECLINED"
)

func orderRows() []row {
	return []row{
		{ordersOn + writOne, orders(shopOnWrit(1))},
		{ordersOn + writThree, orders(shopOnWrit(3))},
		{ordersOn + writThree + inGo, orders(shopInGo)},
		{ordersOn + writOne + inPython, orders(shopInPython(1))},
		{ordersOn + writThree + inPython, orders(shopInPython(3))},
		{ordersOn + onDBOS, orders(shopOnDBOS)},
	}
}

// startShop starts a system that calls the vendor. It returns a load for it, and the addresses of its HTTP API.
type startShop func(ctx context.Context, r *run, vendorURL string) (*load, []string, error)

// orders measures a system with one client and then with 64, and audits it after each. It has only further figures.
func orders(start startShop) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (none figures, _ error) {
		v := startVendor(false)
		defer v.server.Close()
		l, shop, err := openShop(ctx, r, start, writRoutes(), v)
		if err != nil {
			return none, err
		}
		defer shop.client.CloseIdleConnections()
		for _, part := range []struct {
			suffix  string
			clients int
		}{{ofOneClient, 1}, {ofClients, clients}} {
			l.clients = part.clients
			if r.further[part.suffix], err = l.measure(ctx, shop, 0); err != nil {
				return none, err
			}
			if err := shop.audit(ctx, v); err != nil {
				return none, fmt.Errorf("audit: %w", err)
			}
		}
		return none, nil
	}
}

// openShop starts a system, and stocks its items.
func openShop(ctx context.Context, r *run, start startShop, api routes, v *vendor) (*load, *shopCaller, error) {
	l, addresses, err := start(ctx, r, v.server.URL)
	if err != nil {
		return nil, nil, err
	}
	shop := &shopCaller{routes: api, scheme: r.credentials.scheme(), client: r.credentials.httpClient(), addresses: addresses, placed: map[string]order{}}
	return l, shop, testutil.Poll(ctx, "stock the items", shop.fill)
}

// shopOnWrit runs the order compiled into the nodes, with sinks that call the vendor over HTTP.
func shopOnWrit(nodes int) startShop {
	return func(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
		r.server = r.orderNode
		l, err := ordersOnWrit(ctx, r, nodes)
		if err != nil {
			return nil, nil, err
		}
		return l, r.http, defineShopSinks(ctx, r, fmt.Sprintf(`{"http": {"url": %q, "key_window": "24h"}}`, vendorURL))
	}
}

func shopInGo(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
	return shopInWorker(ctx, r, 3, process.Command{Args: []string{r.orderNode, "worker", vendorURL}})
}

// shopInPython runs the example that the README shows.
func shopInPython(nodes int) startShop {
	return func(ctx context.Context, r *run, vendorURL string) (*load, []string, error) {
		return shopInWorker(ctx, r, nodes, process.Command{
			Args: []string{"python3", "-B", "examples/sagas/python/order.py"}, Env: []string{"PYTHONPATH=sdk/python", "VENDOR_URL=" + vendorURL},
		})
	}
}

// shopInWorker runs the order as the guide does: one worker has its handlers and its sink functions.
func shopInWorker(ctx context.Context, r *run, nodes int, worker process.Command) (*load, []string, error) {
	l, err := ordersOnWrit(ctx, r, nodes)
	if err != nil {
		return nil, nil, err
	}
	deploy := process.Command{
		Args: append([]string{r.server, "deploy", "--addr", r.grpc[0], "--"}, worker.Args...),
		Env:  slices.Concat(worker.Env, r.credentials.env(adminRole)),
	}
	scheme := r.credentials.scheme() + "://"
	worker.Env = slices.Concat(worker.Env, r.credentials.env(workerRole), []string{"WRIT_URL=" + scheme + strings.Join(r.http, ","+scheme)})
	if _, err := r.start(worker); err != nil {
		return nil, nil, err
	}
	if _, err := process.Run(ctx, deploy); err != nil {
		return nil, nil, err
	}
	definition := "{}"
	if r.credentials != nil {
		definition = fmt.Sprintf(`{"tenants": [%q]}`, tenant)
	}
	return l, r.http, defineShopSinks(ctx, r, definition)
}

// ordersOnWrit starts a cluster, and returns a load of orders for it.
func ordersOnWrit(ctx context.Context, r *run, nodes int) (*load, error) {
	l, _, err := loadOnWrit(ctx, r, nodes, 0)
	if err != nil {
		return nil, err
	}
	const eventsPerOrder = 6 // three requests and their answers
	settle := l.settle
	l.settle = func(ctx context.Context, rate float64) error { return settle(ctx, eventsPerOrder*rate) }
	return l, nil
}

// defineShopSinks gives both of the order's sinks the same definition.
func defineShopSinks(ctx context.Context, r *run, definition string) error {
	sinks := strings.NewReader(fmt.Sprintf(`{"payments": %s, "carrier": %[1]s}`, definition))
	args := []string{r.server, "sinks", "set", "--addr", r.grpc[0], "-f", "-"}
	_, err := process.Run(ctx, process.Command{Args: args, Env: r.credentials.env(adminRole), Input: sinks})
	return err
}

// order is the JSON form of the example's command Place.
type order struct {
	SKU      string `json:"sku"`
	Quantity int64  `json:"quantity"`
	Card     string `json:"card"`
	Address  string `json:"address"`
}

// order derives an order from the command's random bytes. Its card and address are unique, so that the vendor's
// books show which order each entry belongs to.
func (c command) order() order {
	o := order{SKU: strconv.Itoa(int(c[16]) % items), Quantity: 1, Card: c.name(), Address: c.name()}
	if binary.LittleEndian.Uint32(c[17:])%10 == 0 {
		o.Address = unreachable
	}
	return o
}

// stock is the JSON form of the example's message Stock.
type stock struct {
	Count int64 `json:"count,string"`
	Price int64 `json:"price,string"`
}

// stockResponse is the response to a read of an item.
type stockResponse struct {
	State stock `json:"state"`
}

// routes are what differs between the systems' HTTP APIs.
type routes struct{ prefix, readMethod, readSuffix string }

// writRoutes returns Writ's routes, which the server on DBOS imitates.
func writRoutes() routes { return routes{"/v1/", http.MethodGet, ""} }

// shopCaller places orders over HTTP. Each request goes to a random address.
type shopCaller struct {
	routes
	scheme    string
	client    *http.Client
	addresses []string

	mu     sync.Mutex
	placed map[string]order // by id
}

func (s *shopCaller) url(path string) string {
	return s.scheme + "://" + s.addresses[rand.IntN(len(s.addresses))] + s.prefix + path
}

// fill stocks every item.
func (s *shopCaller) fill(ctx context.Context) error {
	for item := range items {
		status, body, err := postJSON(ctx, s.client, s.url(fmt.Sprint("stock/", item, "/Stock")), "fill", stock{initialStock, priceCents})
		if err != nil || status != http.StatusOK {
			return errors.Join(err, fmt.Errorf("stock item %d: status %d: %s", item, status, body))
		}
	}
	return nil
}

// execute places the command's order, and waits until it is shipped or undone. It fails on the wrong outcome.
func (s *shopCaller) execute(ctx context.Context, c command) (tally, error) {
	id, o := c.name(), c.order()
	s.mu.Lock()
	s.placed[id] = o
	s.mu.Unlock()
	status, body, err := postJSON(ctx, s.client, s.url("order/"+id+"/Place"), id, o)
	want := "shipped"
	if o.Address == unreachable {
		want = declined
	}
	if err == nil && !bytes.Contains(body, []byte(want)) {
		err = fmt.Errorf("order %s: status %d: %s, want %s", id, status, body, want)
	}
	return tally{}, err
}

// read returns an item's stock as the count.
func (s *shopCaller) read(ctx context.Context, item int) (tally, error) {
	req, err := http.NewRequestWithContext(ctx, s.readMethod, s.url(fmt.Sprint("stock/", item, s.readSuffix)), nil)
	if err != nil {
		return tally{}, err
	}
	status, body, err := send(s.client, req)
	if err != nil || status != http.StatusOK {
		return tally{}, errors.Join(err, fmt.Errorf("read item %d: status %d: %s", item, status, body))
	}
	var res stockResponse
	err = json.Unmarshal(body, &res)
	return tally{Count: res.State.Count}, err
}

// audit checks that every order was charged once and then either shipped or refunded once, and that only the
// shipped items have left the stock. No order may be open.
func (s *shopCaller) audit(ctx context.Context, v *vendor) error {
	var want []booking
	shipped := map[string]int64{}
	for _, o := range s.placed {
		charge := booking{Cents: cents(o.Quantity * priceCents), Card: o.Card}
		if o.Address == unreachable {
			want = append(want, charge, booking{Charge: charge.receipt().ID})
			continue
		}
		want = append(want, charge, booking{Address: o.Address})
		shipped[o.SKU] += o.Quantity
	}
	for item := range items {
		got, err := s.read(ctx, item)
		if err != nil {
			return err
		}
		if left := initialStock - shipped[strconv.Itoa(item)]; got.Count != left {
			return fmt.Errorf("item %d has a stock of %d, want %d", item, got.Count, left)
		}
	}
	return v.check(want)
}

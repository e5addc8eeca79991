package sdk

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/entity"
	"writ/cmd/node/node"
	"writ/cmd/node/nodetest"
	"writ/internal/kinds/apps"
	"writ/internal/kinds/apps/manifest"
	"writ/internal/tools/adminclient"
	"writ/internal/tools/deploycheck"
	nodev1 "writ/proto/writ/node/v1"
	"writ/test/conformance"
)

// processor moves money once per idempotency key, and loses its first response to each request. For a charge, it
// first sends a channel on the field "charging", and waits until that channel is closed.
type processor struct {
	mu       sync.Mutex
	keys     map[string]bool
	payments map[string]int // by order and direction
	charging chan chan struct{}
}

func (p *processor) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var payment struct {
		Order, Card string
		Refund      bool
	}
	if err := json.NewDecoder(r.Body).Decode(&payment); err != nil {
		panic(http.ErrAbortHandler)
	}
	key, declined := r.Header.Get("Idempotency-Key"), payment.Card == "expired"
	p.mu.Lock()
	known := p.keys[key]
	if p.keys[key] = true; !known && !declined {
		p.payments[fmt.Sprint(payment.Order, " refund=", payment.Refund)]++
	}
	p.mu.Unlock()
	switch {
	case known && declined:
		w.WriteHeader(http.StatusPaymentRequired)
	case known:
		_, _ = io.WriteString(w, `{"status": "succeeded"}`)
	default:
		if !payment.Refund {
			resume := make(chan struct{})
			p.charging <- resume
			select {
			case <-resume:
			case <-r.Context().Done():
			}
		}
		panic(http.ErrAbortHandler)
	}
}

// checkout runs the shop of examples/checkout, and kills the worker and nodes while its function charges cards.
func checkout(t *testing.T, program, script string) {
	t.Helper()
	const perRound, inStock = 6, 8
	cluster := nodetest.Start(t, 3, func() []entity.Definer { return nil }, func(c *node.Config) { c.Web.API = "on" })
	url := "http://" + cluster.Addresses("n1").HTTP
	deploy(t, adminclient.Config{Addresses: []string{cluster.Addresses("n1").GRPC}}, conformance.Command(program, script).Manifest(t))
	cards := &processor{keys: map[string]bool{}, payments: map[string]int{}, charging: make(chan chan struct{}, 1000)}
	server := httptest.NewServer(cards)
	defer server.Close()
	cluster.DefineSinks(`{"payments": {}}`)
	start := func() (kill func()) {
		cmd := exec.CommandContext(t.Context(), program, script)
		cmd.Env, cmd.Stderr = append(os.Environ(), "WRIT_URL="+url, "PAYMENTS_URL="+server.URL), t.Output()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }
	}
	kill := start()
	defer func() { kill() }()
	// until repeats a request, always with the same key, until its response has one of the texts.
	until := func(method, path, body string, texts ...string) (found string) {
		for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); <-time.After(100 * time.Millisecond) {
			req, _ := http.NewRequestWithContext(t.Context(), method, url+"/v1/"+path, strings.NewReader(body))
			req.Header.Set("Idempotency-Key", "k")
			if res, err := http.DefaultClient.Do(req); err == nil {
				answer, _ := io.ReadAll(res.Body)
				_, found = res.Body.Close(), string(answer)
				for _, text := range texts {
					if strings.Contains(found, text) {
						return text
					}
				}
			}
		}
		t.Errorf("%s: %s", path, found)
		return ""
	}
	until("POST", "stock/teapot/Restock", fmt.Sprintf(`{"count": %d}`, inStock), `"yes"`)

	var customers sync.WaitGroup
	defer customers.Wait()
	orders, want := 0, map[string]int{}
	for _, victims := range [][]string{{"worker"}, {"n2"}, {"worker", "n3"}} {
		var calls []chan struct{}
		for i := range perRound {
			path, card := fmt.Sprintf("order/%d/Place", orders), "valid"
			if i == 0 {
				card = "expired"
			} else {
				want[fmt.Sprint(orders, " refund=false")] = 1
			}
			orders++
			customers.Go(func() {
				until("POST", path, fmt.Sprintf(`{"item": "teapot", "amount_minor": 2500, "card": %q}`, card), `"yes"`)
			})
		}
		for range perRound {
			select {
			case resume := <-cards.charging:
				calls = append(calls, resume)
			case <-time.After(time.Minute):
				t.Fatal("a card was not charged")
			}
		}
		for _, victim := range victims {
			if victim == "worker" {
				kill()
				kill = start()
			} else {
				cluster.Kill(victim)
				cluster.Restart(victim)
			}
		}
		for _, resume := range calls {
			close(resume)
		}
	}
	ends := map[string]int{}
	for n := range orders {
		end := until("GET", fmt.Sprint("order/", n), "", "CONFIRMED", "REFUNDED", "DECLINED")
		if ends[end]++; end == "REFUNDED" {
			want[fmt.Sprint(n, " refund=true")] = 1
		}
	}
	cluster.Audit()
	cards.mu.Lock()
	defer cards.mu.Unlock()
	if ends["CONFIRMED"] != inStock || ends["DECLINED"] != orders/perRound || !maps.Equal(cards.payments, want) {
		t.Errorf("the processor has %v, want %v; the orders are %v", cards.payments, want, ends)
	}
}

func deploy(t *testing.T, to adminclient.Config, line []byte) {
	t.Helper()
	app, err := manifest.Parse(line)
	if err != nil {
		t.Fatal(err)
	}
	version, err := apps.Stored(app)
	if err != nil {
		t.Fatal(err)
	}
	admin := adminclient.NewCluster(to)
	defer admin.Close()
	if _, err := deploycheck.Retry(t.Context(), func() (*nodev1.DeployResponse, error) { // as "writ deploy" does
		return admin.Admin().Deploy(t.Context(), &nodev1.DeployRequest{App: app.Name, Change: &nodev1.DeployRequest_Version{Version: version}})
	}); err != nil {
		t.Fatal(err)
	}
}

package sdk

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"writ/base/testutil"
	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
	"writ/test/chaos"
	"writ/test/helpers/secured"
)

// shop is the order of examples/sagas on three nodes and a worker, each in a process of its own.
type shop struct {
	t                      *testing.T
	program, dir, language string
	binary, addrs          string
	nodes                  *chaos.Process
	credentials            *secured.Credentials
	vendor                 *vendor
	env                    []string
	killWorker             func()
}

// placeOrders sends orders through kills, outages, cancellations and a deploy, and judges them by the vendor's books.
// An order's id begins with what is to happen to it.
func placeOrders(t *testing.T, program, dir, language string) {
	t.Helper()
	orders, customers, rounds := 60, 6, 1
	if os.Getenv("WRIT_LONG") != "" {
		orders, customers, rounds = 2000, 32, 4
	}
	s := &shop{t: t, program: program, dir: dir, language: language}
	faults := slices.Insert(slices.Repeat([]string{"worker", "n2", "busy", "worker n3", "broken"}, rounds), 2*rounds, "deploy")
	if rounds > 1 {
		faults = append(faults, "n1", "worker n1 n2 n3")
	}
	// Each fault strikes while the vendor holds a charge that it has booked. That charge's response is then lost.
	var charges atomic.Int32
	var armed atomic.Bool
	strikes := make(chan chan struct{}, 1)
	s.start(func(order string) bool {
		if strings.HasPrefix(order, "cancelled") {
			s.post("order/"+order+"/Cancel", "{}")
		}
		charges.Add(1)
		if !armed.Swap(false) {
			return true
		}
		struck := make(chan struct{})
		strikes <- struck
		select {
		case <-struck:
		case <-t.Context().Done():
		}
		return false
	})
	s.post("stock/tea/Stock", fmt.Sprintf(`{"count": %d, "price": 450}`, orders))

	fates := []string{"good", "declined", "good", "unroutable", "good", "cancelled", "good", "racing", "good", "soldout"}
	id := func(n int) string { return fmt.Sprint(fates[n%len(fates)], "-", n) }
	var all sync.WaitGroup
	t.Cleanup(all.Wait)
	outcomes, queue := make([]string, orders), make(chan int, customers)
	closeShop := sync.OnceFunc(func() { close(queue) })
	defer closeShop()
	for range customers {
		all.Go(func() {
			for n := range queue {
				outcomes[n] = s.place(id(n), time.Duration(n%37)*5*time.Millisecond)
				s.judge(id(n), outcomes[n]) // a rejection means that nothing is left to undo
			}
		})
	}
	for i, fault := range faults {
		for n, end := i*orders/len(faults), (i+1)*orders/len(faults); n < end; n++ {
			if n == end-customers/2 {
				armed.Store(true)
			}
			queue <- n
		}
		select {
		case struck := <-strikes:
			s.strike(fault, struck)
		case <-time.After(2 * time.Minute):
			t.Fatalf("no card is charged before the fault %q", fault)
		}
	}
	closeShop()
	all.Wait()

	s.writ("", "audit", "--deep", "--wait", "1m")
	ends := map[string]int{}
	for n, outcome := range outcomes {
		s.judge(id(n), outcome)
		ends[outcome]++
	}
	if stock := s.writ("", "export", "--kind", "stock", "--states"); !strings.Contains(stock, fmt.Sprintf(`"count":"%d"`, orders-ends["shipped"])) {
		t.Errorf("after %d parcels, the stock is %s", ends["shipped"], stock)
	}
	t.Logf("%d orders through %d faults: %v. The vendor booked %d charges, recognized %d repeated calls, and turned %d away",
		orders, len(faults), ends, charges.Load(), s.vendor.repeats.Load(), s.vendor.turnedAway.Load())
}

// place returns "shipped" or the reason of the rejection. A racing order is cancelled after the given time.
func (s *shop) place(id string, cancelAfter time.Duration) string {
	fields := map[string]string{"sku": "tea", "quantity": "1", "card": "visa", "address": "1 Main St"}
	var cancelling sync.WaitGroup
	defer cancelling.Wait()
	switch fate, _, _ := strings.Cut(id, "-"); fate {
	case "declined":
		fields["card"] = "expired"
	case "unroutable":
		fields["address"] = "nowhere"
	case "soldout":
		fields["sku"] = "saffron"
	case "racing":
		cancelling.Go(func() {
			<-time.After(cancelAfter)
			s.post("order/"+id+"/Cancel", "{}")
		})
	}
	body, _ := json.Marshal(fields)
	return s.post("order/"+id+"/Place", string(body))
}

func (s *shop) judge(id, outcome string) {
	const complete, cancelled = "shipped: charges parcels", "SAGA_CANCELLED: charges refunds"
	fate, _, _ := strings.Cut(id, "-")
	allowed := map[string][]string{
		"good": {complete}, "declined": {"NO_CHARGES: "}, "unroutable": {"NO_PARCELS: charges refunds"}, "soldout": {"SOLD_OUT: "},
		"cancelled": {cancelled, complete}, // after a kill, the repeated charge can overtake the cancellation
		"racing":    {cancelled, complete, "SAGA_CANCELLED: "},
	}[fate]
	if got := outcome + ": " + s.vendor.booked(id); !slices.Contains(allowed, got) && s.t.Context().Err() == nil {
		s.t.Errorf("order %s has the outcome and the books %q, want one of %q", id, got, allowed)
	}
}

// post repeats a command at each node in turn until it has an outcome. It returns the reply's status, or the reason.
func (s *shop) post(path, body string) string {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Minute)
	defer cancel()
	for n := 0; ctx.Err() == nil; n++ {
		url := s.url(s.nodes.Nodes()[n%3]) + "/v1/" + path
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, strings.NewReader(body))
		req.Header.Set("Idempotency-Key", "k")
		if res, err := s.credentials.HTTP(secured.Application).Do(req); err == nil {
			var answer struct {
				Executed, Reason string
				Rejected         bool
				Reply            struct{ Status string }
			}
			_, _ = json.NewDecoder(res.Body).Decode(&answer), res.Body.Close()
			if answer.Executed == "yes" || answer.Rejected {
				return cmp.Or(answer.Reason, answer.Reply.Status)
			}
		}
		<-time.After(100 * time.Millisecond)
	}
	return "no outcome"
}

func (s *shop) strike(fault string, struck chan struct{}) {
	if status := map[string]int32{"busy": http.StatusTooManyRequests, "broken": http.StatusInternalServerError}[fault]; status != 0 {
		s.vendor.outage.Store(status)
		defer s.vendor.outage.Store(0)
		before := s.vendor.turnedAway.Load()
		close(struck)
		s.must(testutil.Poll(s.t.Context(), "a call during the outage", func(context.Context) error {
			if s.vendor.turnedAway.Load() == before {
				return os.ErrNotExist
			}
			return nil
		}))
		<-time.After(time.Second) // the length of the outage
		return
	}
	defer close(struck)
	if fault == "deploy" {
		s.renameSteps()
		stopOld := s.killWorker
		s.startWorker()
		s.deploy()
		stopOld()
		return
	}
	nodes, worker := strings.CutPrefix(fault, "worker")
	if worker {
		s.killWorker()
		s.startWorker()
	}
	for node := range strings.FieldsSeq(nodes) {
		s.must(s.nodes.Kill(node))
	}
	s.startNodes(strings.Fields(nodes))
}

// renameSteps renames the step and the undo that an order needs while its card is being charged.
func (s *shop) renameSteps() {
	file, edits := "order.py", []string{
		"def ship(", "def dispatch(", ".then(ship)", ".then(dispatch)", "def refund(", "def repay(", "undo=refund", "undo=repay",
		"if __name__", "dispatch.renamed_from('ship')\nrepay.renamed_from('refund')\nif __name__",
	}
	if s.language == "typescript" {
		file, edits = "order.mjs", []string{
			`"ship"`, `"dispatch"`, ".next(done)", `.next(done), { formerNames: ["ship"] }`,
			`"refund"`, `"repay"`, "charge.id })", `charge.id }), { formerNames: ["refund"] }`,
		}
	}
	path := filepath.Join(s.dir, file)
	source, err := os.ReadFile(path)
	s.must(err)
	for edit := range slices.Chunk(edits, 2) {
		if !strings.Contains(string(source), edit[0]) {
			s.t.Fatalf("%s no longer has %q", file, edit[0])
		}
	}
	s.must(os.WriteFile(path, []byte(strings.NewReplacer(edits...).Replace(string(source))), 0o600))
}

func (s *shop) start(charged func(order string) bool) {
	s.startCluster("4", "order", "stock", "payments", "carrier")
	s.vendor = &vendor{charged: charged, keys: map[string]string{}, books: map[string][]string{}}
	server := httptest.NewServer(s.vendor)
	s.t.Cleanup(server.Close)
	s.env = s.workerEnv(server.URL)
	s.startWorker()
	s.deploy()
	s.writ(s.credentials.Sinks(s.t, `{"payments": {}, "carrier": {}}`), "sinks", "set", "-f", "-")
}

// startCluster starts three nodes. Pipelines and workers may use the given kinds and sinks.
func (s *shop) startCluster(shards string, kinds ...string) {
	s.binary, s.credentials = processtest.Binary(s.t), secured.New(s.t, secured.Options{Operator: true, Kinds: kinds})
	config := chaos.ProcessConfig{Binary: s.binary, Dir: s.t.TempDir(), Args: []string{"--shards", shards, "--http-api", "on"}, Credentials: s.credentials}
	s.credentials.CheckLogs(s.t, config.Dir)
	s.nodes = chaos.Prepare(s.t, config)
	s.startNodes(s.nodes.Nodes())
	s.addrs = s.nodes.Addrs("n1").GRPC
}

func (s *shop) url(node string) string { return s.credentials.URL(s.nodes.Addrs(node).HTTP) }

func (s *shop) workerEnv(vendor string) []string {
	return append(s.credentials.Env(secured.Work), "WRIT_URL="+s.url("n1"), "VENDOR_URL="+vendor)
}

func (s *shop) startNodes(nodes []string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*time.Minute)
	defer cancel()
	s.must(chaos.Up(ctx, s.nodes, nodes...))
}

func (s *shop) script() string {
	return filepath.Join(s.dir, map[string]string{"python": "order.py", "typescript": "worker.mjs"}[s.language])
}

func (s *shop) startWorker() {
	s.killWorker = processtest.Start(s.t, process.Command{Args: []string{s.program, s.script()}, Env: s.env}).Kill
}

func (s *shop) deploy() { s.writ("", "deploy", "--", s.program, s.script()) }

func (s *shop) writ(input string, args ...string) string {
	env := append(s.credentials.CommandEnv(args), "WRIT_ADDR="+s.addrs)
	return processtest.Run(s.t, process.Command{Args: append([]string{s.binary}, args...), Env: env, Input: strings.NewReader(input)})
}

func (s *shop) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

package nodetest_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	writv1 "writ/proto/writ/v1"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const errands entity.Name[*v1.Sum] = "errand"

var errandSinks = []string{"a", "b", "rare", "mail"}

// errandWorld runs sagas that follow the plan in their command. A plan's first word is its time limit, or "0s". The others
// are its steps:
//
//	a      calls the sink a; "a!" is irreversible
//	@x     reserves the item x
//	+1h    begins the next step with a new deadline
//	sleep  sleeps for a second
type errandWorld struct {
	*secured.Cluster
	t *testing.T
	// api repeats no refused call, unlike a client.
	api writv1.EntityServiceClient
	// reserving is the time that an item needs for a request or an undo.
	reserving time.Duration
	callers   sync.WaitGroup

	mu      sync.Mutex
	vendors map[string]vendorMood // by sink
	// These count the sagas by their plans.
	offered, refused, completed, undone map[string]int
	next                                int
}

// vendorMood says how a sink's receiver answers. The zero value is a success without delay.
type vendorMood struct {
	delay      time.Duration
	status     int
	retryAfter string
}

// newErrandWorld starts a cluster. limits holds the settings of the sinks that have any, such as `"rate": 5`.
func newErrandWorld(t *testing.T, nodes int, reserving time.Duration, limits map[string]string) *errandWorld {
	t.Helper()
	w := &errandWorld{t: t, reserving: reserving, vendors: map[string]vendorMood{}}
	w.resetCounts()
	w.Cluster = secured.Start(t, nodes, w.kinds)
	conn, err := w.Credentials.Dial(w.Addresses("n1").GRPC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	w.api = writv1.NewEntityServiceClient(conn)
	vendor := virtual.NewServer(w)
	t.Cleanup(vendor.Close)
	for _, name := range errandSinks {
		settings := fmt.Sprintf(`"http": {"url": "%s/%s", "key_window": "24h"}`, vendor.URL, name)
		if limits[name] != "" {
			settings += ", " + limits[name]
		}
		w.DefineSinks(fmt.Sprintf(`{%q: {%s}}`, name, settings))
	}
	if nodes > 1 {
		<-time.After(10 * time.Second) // the leaderships are balanced
	}
	return w
}

func (w *errandWorld) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *errandWorld) resetCounts() {
	w.locked(func() {
		for _, counts := range []*map[string]int{&w.offered, &w.refused, &w.completed, &w.undone} {
			*counts = map[string]int{}
		}
	})
}

// count returns the sum of the counts of the plans that contain a text.
func (w *errandWorld) count(counts *map[string]int, part string) (sum int) {
	w.locked(func() {
		for plan, n := range *counts {
			if strings.Contains(plan, part) {
				sum += n
			}
		}
	})
	return sum
}

func (w *errandWorld) setMood(sink string, mood vendorMood) {
	w.locked(func() { w.vendors[sink] = mood })
}

func (w *errandWorld) ServeHTTP(reply http.ResponseWriter, r *http.Request) {
	var mood vendorMood
	w.locked(func() { mood = w.vendors[r.URL.Path[1:]] })
	<-time.After(mood.delay)
	if mood.retryAfter != "" {
		reply.Header().Set("Retry-After", mood.retryAfter)
	}
	if mood.status != 0 {
		reply.WriteHeader(mood.status)
	}
	_, _ = io.WriteString(reply, "{}")
}

func (w *errandWorld) kinds() []entity.Definer {
	items, reserve := stock.Kind(), entity.NewCommand[*v1.Sum, *v1.Sum](stock)
	reserve.Handle(items, func(_ *entity.Context, _, cmd *v1.Sum) (*v1.Sum, error) {
		<-time.After(w.reserving)
		return cmd, nil
	})

	k, sinks := errands.Kind(), map[string]entity.Sink[*v1.Sum, *v1.Sum, *v1.Sum]{}
	for _, name := range errandSinks {
		sinks[name] = entity.NewSink[*v1.Sum, *v1.Sum](errands, name, "")
		sinks[name].ForSagas(k)
	}
	run := entity.NewCommand[*v1.Told, *v1.Sum](errands).Saga(k, 0)
	answered, woke := entity.NewStep[*v1.Sum](run, "answered"), entity.NewStep[*emptypb.Empty](run, "woke")
	var follow func(c *entity.Context, done *v1.Sum, plan string) *entity.Next
	follow = func(c *entity.Context, done *v1.Sum, plan string) *entity.Next {
		done.Orders++
		word := append(strings.Fields(plan), "finish")[done.GetOrders()]
		switch sink, irreversible := strings.CutSuffix(word, "!"); {
		case word == "finish":
			w.locked(func() { w.completed[plan]++ })
			return run.Finish(done)
		case word == "sleep":
			return entity.Sleep(time.Second, woke)
		case word[0] == '+':
			return follow(c, done, plan).Deadline(w.duration(word))
		case word[0] == '@':
			return reserve.Request(word, &v1.Sum{}).Undo(reserve.Request(word, &v1.Sum{})).Then(answered)
		case irreversible:
			return sinks[sink].Request(c.ID(), &v1.Sum{}).Irreversible().Then(answered)
		}
		return sinks[word].Request(c.ID(), &v1.Sum{}).Harmless().Then(answered)
	}
	run.Start(func(c *entity.Context, done *v1.Sum, plan *v1.Told) (*entity.Next, error) {
		first := follow(c, done, plan.GetText())
		if limit := w.duration(strings.Fields(plan.GetText())[0]); limit > 0 {
			first = first.Deadline(limit)
		}
		return run.Reply(done, first), nil
	})
	answered.Handle(func(c *entity.Context, done, _ *v1.Sum) (*entity.Next, error) {
		return follow(c, done, run.Command(c).GetText()), nil
	})
	woke.Handle(func(c *entity.Context, done *v1.Sum, _ *emptypb.Empty) (*entity.Next, error) {
		return follow(c, done, run.Command(c).GetText()), nil
	})
	run.OnUndone(func(c *entity.Context, _ *v1.Sum, _ *entity.Rejection) error {
		w.locked(func() { w.undone[run.Command(c).GetText()]++ })
		return nil
	})
	return []entity.Definer{items, k}
}

func (w *errandWorld) duration(text string) time.Duration {
	d, err := time.ParseDuration(text)
	if err != nil {
		w.t.Error(err)
	}
	return d
}

// begin sends a saga's command once.
func (w *errandWorld) begin(plan string) {
	var id string
	w.locked(func() {
		w.next++
		id = fmt.Sprint(w.next)
		w.offered[plan]++
	})
	w.callers.Go(func() {
		ctx, cancel := context.WithTimeout(w.t.Context(), 30*time.Second)
		defer cancel()
		command, err := anypb.New(&v1.Told{Text: plan})
		if err == nil {
			_, err = w.api.Submit(ctx, &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: string(errands), Id: id}, IdempotencyKey: "k", Command: command})
		}
		if err != nil && strings.Contains(err.Error(), "a new saga would wait too long") {
			w.locked(func() { w.refused[plan]++ })
		} else if err != nil {
			w.t.Errorf("%s: %v", plan, err)
		}
	})
}

// offer begins sagas at a steady rate. It takes the plans in turns, and gives each saga its own item for "@*".
func (w *errandWorld) offer(rate, seconds int, plans ...string) {
	for i := range rate * seconds {
		w.begin(strings.ReplaceAll(plans[i%len(plans)], "@*", fmt.Sprint("@cold", i)))
		<-time.After(time.Second / time.Duration(rate))
	}
	w.callers.Wait()
}

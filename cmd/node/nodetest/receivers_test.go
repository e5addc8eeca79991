package nodetest_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/problem"
	"writ/base/testutil"
	"writ/cmd/node/cli"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

const notifier entity.Name[*v1.Told] = "notifier"

// notifiers has entities that send a request to the receiver that a command names. Their states list their answers.
type notifiers struct {
	*secured.Cluster
	tb testing.TB
}

type endpoint func(ctx context.Context, call worker.SinkCall) error

// notifierApp returns an app whose kind has the first so many of its two handlers: for answers, and for unknown outcomes.
func notifierApp(settings string, handlers int, receive endpoint) worker.App {
	k := notifier.Kind()
	hooks := entity.NewSink[*v1.Told, *v1.Told](notifier, "hooks", `{"worker": {"receivers": "by_id", `+settings+`}}`)
	entity.Handle(k, func(c *entity.Context, _, cmd *v1.Told) (*v1.Told, error) {
		hooks.Emit(c, cmd.GetText(), cmd)
		return cmd, nil
	})
	if handlers == 0 {
		hooks.WithoutAnswer(k)
	} else {
		hooks.OnAnswer(k, func(_ *entity.Context, state *v1.Told, a entity.Answer[*v1.Told, *v1.Told]) error {
			switch {
			case a.Expired:
				state.Text += "expired "
			case a.Declined != nil:
				state.Text += "declined "
			default:
				state.Text += "taken "
			}
			return nil
		})
	}
	if handlers == 2 {
		hooks.OnUnknown(k, func(_ *entity.Context, state *v1.Told, a entity.UnknownAnswer[*v1.Told]) error {
			state.Text += a.Reason + " "
			return nil
		})
	}
	function := worker.Function(hooks, func(ctx context.Context, call worker.SinkCall, request *v1.Told) (*v1.Told, error) {
		return request, receive(ctx, call)
	})
	return worker.App{Name: "notifiers", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{function}}
}

func startNotifiers(tb testing.TB, app worker.App) *notifiers {
	tb.Helper()
	n := &notifiers{startApp(tb, 1, app), tb}
	n.DefineSinks(`{"hooks": {}}`)
	return n
}

func (n *notifiers) notify(emitter, receiver string) {
	n.tb.Helper()
	if _, err := n.Client().Submit(n.tb.Context(), string(notifier), emitter, rand.Text(), &v1.Told{Text: receiver}, client.SubmitOptions{}); err != nil {
		n.tb.Error(err)
	}
}

func (n *notifiers) want(emitter, answers string) {
	n.tb.Helper()
	if state, _, err := client.Get(n.tb.Context(), n.Client(), notifier, emitter); err != nil || strings.TrimSpace(state.GetText()) != answers {
		n.tb.Errorf("%s has the answers %q, want %q: %v", emitter, state.GetText(), answers, err)
	}
}

// wantProblems requires that the status lists these problems, and no other.
func (n *notifiers) wantProblems(codes ...string) {
	n.tb.Helper()
	status := writ(n.tb, n.Cluster, "cluster", "status", "--json")
	for _, code := range problem.Codes() {
		if want := slices.Contains(codes, code); strings.Contains(status, `"`+code+`"`) != want {
			n.tb.Errorf("%s must be listed: %t\n%s", code, want, writ(n.tb, n.Cluster, "cluster", "status"))
		}
	}
}

// byName is a receiver that does what its id begins with.
func byName(ctx context.Context, call worker.SinkCall) error {
	switch strings.TrimRight(call.ID, "0123456789") {
	case "busy":
		return worker.NotYet(time.Minute, "BUSY", "")
	case "broken":
		return errors.New("status 500")
	case "gone":
		return worker.Reject("GONE", "")
	case "slow":
		<-ctx.Done()
		return ctx.Err()
	case "stuck":
		<-call.Unwanted
		return errors.New("stopped")
	}
	return nil
}

func TestEveryCallToManyReceiversEnds(t *testing.T) {
	answers := map[string]string{"fine": "taken", "gone": "declined", "busy": "expired", "broken": "GIVEN_UP", "slow": "GIVEN_UP", "stuck": "GIVEN_UP"}
	for name, tc := range map[string]struct {
		settings string
		handlers int
	}{
		"repeated":   {`"key_window": "24h"`, 2},
		"sent once":  {`"unknown": "park"`, 2},
		"unanswered": {`"key_window": "24h"`, 0},
	} {
		virtual.Run(t, name, func(t *testing.T) {
			n := startNotifiers(t, notifierApp(tc.settings+`, "timeout": "5s", "give_up_after": "2m"`, tc.handlers, byName))
			for receiver := range answers {
				n.notify(receiver, receiver)
				n.notify(receiver, receiver) // its lane continues
			}
			for range 10 {
				<-time.After(30 * time.Second)
				n.wantProblems(problem.ReceiversFailing)
			}
			for receiver, answer := range answers {
				n.want(receiver, strings.TrimSpace(strings.Repeat(answer+" ", tc.handlers)))
			}
			if lanes := writ(t, n.Cluster, "lanes", "list", "--destination", "hooks"); strings.Contains(lanes, string(notifier)) {
				t.Errorf("calls still wait: %s", lanes)
			}
		})
	}
}

func TestAReceiverGetsOneAttemptAtATime(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		const emitters = 40
		var mu sync.Mutex
		running, attempts := map[string]int{}, map[string]int{}
		count := func(receiver string, by int) {
			mu.Lock()
			defer mu.Unlock()
			running[receiver] += by
			attempts[receiver] += max(by, 0)
			if running[receiver] > 1 {
				t.Errorf("%s has %d attempts at once", receiver, running[receiver])
			}
		}
		n := startNotifiers(t, notifierApp(`"key_window": "24h"`, 1, func(ctx context.Context, call worker.SinkCall) error {
			count(call.ID, 1)
			defer count(call.ID, -1)
			<-time.After(100 * time.Millisecond)
			return byName(ctx, call)
		}))
		for i := range emitters {
			n.notify(fmt.Sprint("a", i), "broken")
			n.notify(fmt.Sprint("b", i), "fine")
		}
		<-time.After(emitters * 110 * time.Millisecond)
		for i := range emitters {
			n.want(fmt.Sprint("b", i), "taken")
		}
		<-time.After(time.Minute)
		n.wantProblems(problem.ReceiversFailing)
		mu.Lock()
		defer mu.Unlock()
		if attempts["broken"] > 2*emitters { // each lane by itself would make a dozen
			t.Errorf("the failing receiver has got %d attempts from %d lanes", attempts["broken"], emitters)
		}
	})
}

func TestAPausedSinkGivesNothingUp(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		repaired := time.Now().Add(90 * time.Second)
		n := startNotifiers(t, notifierApp(`"key_window": "24h", "give_up_after": "1m"`, 2, func(context.Context, worker.SinkCall) error {
			if time.Now().Before(repaired) {
				return errors.New("status 500")
			}
			return nil
		}))
		n.notify("a", "ann")
		<-time.After(5 * time.Second)
		writ(t, n.Cluster, "sinks", "pause", "hooks")
		<-time.After(2 * time.Minute)
		n.want("a", "")
		writ(t, n.Cluster, "sinks", "resume", "hooks")
		<-time.After(20 * time.Second)
		n.want("a", "taken")
	})
}

func TestASinkWithoutAWorkerGivesNothingUp(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		m := &market{t: t, Cluster: startForWorkers(t, 1), app: notifierApp(`"key_window": "1m", "give_up_after": "30s"`, 2, byName)}
		n, stop := &notifiers{m.Cluster, t}, m.startWorker("old")
		deployApp(t, m.Cluster, m.app)
		m.DefineSinks(`{"hooks": {}}`)
		n.notify("a", "broken")
		n.notify("b", "busy")
		<-time.After(5 * time.Second)
		stop()
		<-time.After(2 * time.Minute)
		m.wantStatus(problem.SinkFailing, true)
		if lanes := writ(t, n.Cluster, "lanes", "list", "--destination", "hooks"); strings.Count(lanes, "no worker") != 2 {
			t.Errorf("both calls must wait for a worker: %s", lanes)
		}
		m.startWorker("new")
		<-time.After(30 * time.Second)
		n.want("a", "GIVEN_UP")
		n.want("b", "expired")
	})
}

func TestGivingUpNeedsAHandlerForUnknownOutcomes(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		n := startNotifiers(t, notifierApp(`"key_window": "24h"`, 1, byName))
		manifest, err := notifierApp(`"key_window": "24h", "give_up_after": "1h"`, 1, byName).Manifest()
		if err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{
			{"deploy", "--file", fileWith(t, string(manifest))},
			{"sinks", "set", "--yes", "--file", fileWith(t, `{"hooks": {"worker": {"give_up_after": "1h"}}}`)},
		} {
			var out strings.Builder
			status := cli.Run(t.Context(), n.Credentials.Args(append(args, "--addr", n.Addresses("n1").GRPC)...), &out, &out)
			if status == 0 || !strings.Contains(out.String(), "OnUnknown") {
				t.Errorf("%s exits with %d: %s", args[0], status, &out)
			}
		}
	})
}

func fileWith(t *testing.T, text string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "file.json")
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

// BenchmarkManyReceivers reports the time until 700 receivers have got a webhook each: by themselves, and beside 100 that
// refuse connections, 100 that answer 500 and 100 that hang.
func BenchmarkManyReceivers(b *testing.B) {
	const healthy, clients = 700, 16
	var delivered sync.WaitGroup
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/fine":
			delivered.Done()
		case "/broken":
			w.WriteHeader(http.StatusInternalServerError)
		case "/slow":
			<-r.Context().Done()
		}
	}))
	b.Cleanup(server.Close)
	closed := httptest.NewServer(nil)
	closed.Close()
	pooled := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	post := func(ctx context.Context, call worker.SinkCall) error {
		url := server.URL + "/" + strings.TrimRight(call.ID, "0123456789")
		if strings.HasPrefix(call.ID, "dead") {
			url = closed.URL
		}
		request, _ := http.NewRequestWithContext(ctx, http.MethodPost, url, nil) // the URL is valid
		response, err := worker.SendHTTP(pooled, request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if _, err := io.Copy(io.Discard, response.Body); err != nil || response.StatusCode != http.StatusOK {
			return errors.Join(err, errors.New(response.Status))
		}
		return nil
	}
	fine := slices.Repeat([]string{"fine"}, 7)
	for _, mix := range [][]string{fine, append([]string{"dead", "broken", "slow"}, fine...)} {
		b.Run(fmt.Sprint("failing=", (len(mix)-len(fine))*healthy/len(fine)), func(b *testing.B) {
			n := startNotifiers(b, notifierApp(`"key_window": "24h", "timeout": "2s", "give_up_after": "5s"`, 2, post))
			receivers := healthy * len(mix) / len(fine)
			for round := 0; b.Loop(); round++ {
				delivered.Add(healthy)
				var sending sync.WaitGroup
				for first := range clients {
					sending.Go(func() {
						for i := first; i < receivers; i += clients {
							id := fmt.Sprint(mix[i%len(mix)], round*receivers+i)
							n.notify(id, id)
						}
					})
				}
				delivered.Wait()
				b.StopTimer()
				sending.Wait()
				testutil.WaitUntil(b, "the end of every call", func() bool {
					return !strings.Contains(writ(b, n.Cluster, "lanes", "list", "--destination", "hooks"), string(notifier))
				})
				if status := writ(b, n.Cluster, "cluster", "status"); strings.Contains(status, "critical") {
					b.Error(status)
				}
				b.StartTimer()
			}
		})
	}
}

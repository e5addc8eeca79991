package nodetest_test

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/entity"
	"writ/actors/worker"
	"writ/base/problem"
	"writ/cmd/node/cli"
	"writ/cmd/node/node"
	"writ/test/helpers/secured"
	"writ/test/helpers/virtual"
	v1 "writ/test/proto/writ/testing/v1"
)

// writ runs a subcommand against n1, and returns its output.
func writ(tb testing.TB, c *secured.Cluster, args ...string) string {
	tb.Helper()
	var out strings.Builder
	if status := cli.Run(tb.Context(), c.Credentials.Args(append(args, "--addr", c.Addresses("n1").GRPC)...), &out, &out); status != 0 && args[0] != "cluster" {
		tb.Fatalf("writ %v: %s", args, &out)
	}
	return out.String()
}

// startForWorkers starts a cluster whose node n1 serves workers on port 7401 of the virtual network, and so on.
func startForWorkers(tb testing.TB, size int, changes ...func(*node.Config)) *secured.Cluster {
	tb.Helper()
	return secured.Start(tb, size, account.Kinds, append(changes, func(cfg *node.Config) {
		cfg.Web.API = "on"
		cfg.HTTP = "127.0.0.1:740" + cfg.ID[1:] // a worker must find it after a restart
	})...)
}

// startApp starts a cluster, and one worker of an app.
func startApp(tb testing.TB, size int, app worker.App) *secured.Cluster {
	tb.Helper()
	c := startForWorkers(tb, size)
	ctx, stop := context.WithCancel(tb.Context())
	config, stopped := c.Credentials.Worker(c.Addresses("n1").HTTP), make(chan error, 1)
	config.Logger = slog.New(slog.DiscardHandler)
	go func() { stopped <- worker.Run(ctx, config, app) }()
	tb.Cleanup(func() {
		stop()
		if err := <-stopped; err != nil {
			tb.Error(err)
		}
	})
	deployApp(tb, c, app)
	return c
}

func deployApp(tb testing.TB, c *secured.Cluster, app worker.App) {
	tb.Helper()
	file := filepath.Join(tb.TempDir(), "manifest.json")
	manifest, err := app.Manifest()
	if err == nil {
		err = os.WriteFile(file, manifest, 0o600)
	}
	if err != nil {
		tb.Fatal(err)
	}
	writ(tb, c, "deploy", "--file", file, "--wait", "1m")
}

const payer entity.Name[*v1.Sum] = "payer"

// payers has entities that each make one call, with a timeout of a second. An entity's amount becomes 1 if its call
// is taken, and -1 if it is declined.
type payers struct {
	*secured.Cluster
	t    *testing.T
	runs atomic.Int64
}

func startPayers(t *testing.T, settings string, function func(worker.SinkCall) error) *payers {
	t.Helper()
	p, k := &payers{t: t}, payer.Kind()
	card := entity.NewSink[*v1.Told, *v1.Told](payer, "card", `{"worker": {"timeout": "1s", `+settings+`}}`)
	entity.Handle(k, func(c *entity.Context, s *v1.Sum, cmd *v1.Told) (*v1.Sum, error) {
		card.Emit(c, c.ID(), cmd)
		return s, nil
	})
	card.OnAnswer(k, func(_ *entity.Context, s *v1.Sum, a entity.Answer[*v1.Told, *v1.Told]) error {
		if a.Reply.GetText() == "receipt" {
			s.AmountMinor++
		} else {
			s.AmountMinor--
		}
		return nil
	})
	p.Cluster = startApp(t, 3, worker.App{Name: "payers", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{
		worker.Function(card, func(_ context.Context, call worker.SinkCall, _ *v1.Told) (*v1.Told, error) {
			p.runs.Add(1)
			return &v1.Told{Text: "receipt"}, function(call)
		}),
	}})
	p.DefineSinks(`{"card": {}}`)
	<-time.After(10 * time.Second) // the leaderships are balanced
	return p
}

func (p *payers) pay(id string) {
	p.t.Helper()
	if _, err := p.Client().Submit(p.t.Context(), string(payer), id, "k", &v1.Told{}, client.SubmitOptions{}); err != nil {
		p.t.Fatal(err)
	}
}

func (p *payers) want(id string, amount int64) {
	p.t.Helper()
	if state, _, err := client.Get(p.t.Context(), p.Client(), payer, id); err != nil || state.GetAmountMinor() != amount {
		p.t.Errorf("%s has the amount %d, want %d: %v", id, state.GetAmountMinor(), amount, err)
	}
}

func TestCallsThatQueueInTheirWorkerRunOnce(t *testing.T) {
	for name, settings := range map[string]string{"repeat": `"key_window": "24h"`, "park": `"unknown": "park"`} {
		virtual.Run(t, name, func(t *testing.T) {
			const calls, work = 40, 400 * time.Millisecond
			connection := make(chan struct{}, 1)
			p := startPayers(t, settings, func(worker.SinkCall) error {
				connection <- struct{}{}
				<-time.After(work)
				<-connection
				return nil
			})
			for i := range calls {
				p.pay(fmt.Sprint(i))
			}
			<-time.After(calls*work + 3*time.Second)
			for i := range calls {
				p.want(fmt.Sprint(i), 1)
			}
			if counts := p.Audit(); p.runs.Load() != calls {
				t.Errorf("%d calls have run %d times: %+v", calls, p.runs.Load(), counts)
			}
		})
	}
}

func TestALateRejectionCountsOnlyForTheOnlyAttempt(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		p := startPayers(t, `"key_window": "24h"`, func(call worker.SinkCall) error {
			switch {
			case call.ID == "only":
				<-time.After(2 * time.Second)
			case call.Attempt == 1: // it hangs for so long that it is repeated
				<-time.After(63 * time.Second)
			default:
				<-time.After(3 * time.Second)
				return nil
			}
			return worker.Reject("DECLINED", "")
		})
		p.pay("only")
		p.pay("repeated")
		<-time.After(70 * time.Second)
		p.want("only", -1)
		p.want("repeated", 1)
	})
}

func TestALateReplyThatContradictsAVerdictIsListed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		keys := make(chan string, 1)
		p := startPayers(t, `"unknown": "park"`, func(call worker.SinkCall) error {
			keys <- call.Key
			<-time.After(5 * time.Second)
			return nil
		})
		p.pay("a")
		<-time.After(3 * time.Second)
		key := <-keys
		writ(t, p.Cluster, "sinks", "settle", "card", key, "--failed")
		<-time.After(8 * time.Second)
		p.want("a", -1)
		if status := writ(t, p.Cluster, "cluster", "status", "--json"); !strings.Contains(status, problem.ReplyContradicts) || !strings.Contains(status, key) {
			t.Errorf("the status is %s", status)
		}
	})
}

// Command sagabench measures sagas on nodes that it starts as processes of their own. It needs Linux.
//
//	sagabench compiled|worker   compares a declared saga with the same order written by hand
//	sagabench -kind K compiled|worker
//	                            reports the throughput, latency and cost of one kind: declared, chain, join4, join48 or plain
//	sagabench waiting           reports the memory of waiting sagas, and what is left after their window
//	sagabench -nodes 3 calls    holds many long calls with large requests, and fails if a node's memory grows, a problem
//	                            is listed or a function runs twice
package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"writ/actors/account"
	"writ/actors/client"
	"writ/actors/worker"
	"writ/cmd/node/cli"
	v1 "writ/test/proto/writ/testing/v1"
)

const (
	// roleVariable tells a child process what it is.
	roleVariable  = "SAGABENCH_ROLE"
	stocks        = 16
	waitingWindow = 20 * time.Second
)

type options struct {
	rounds, orders, waiting, nodes, callers int
	kind                                    string
	// These describe the long calls.
	calls, size int
	duration    time.Duration
}

func main() {
	switch os.Getenv(roleVariable) {
	case "compiled":
		cli.Main(kinds()...)
	case "bare":
		cli.Main(account.Statement()) // a node needs a kind
	case "worker":
		worker.Main(app())
	default:
		var o options
		flag.IntVar(&o.rounds, "rounds", 24, "rounds of the comparison")
		flag.IntVar(&o.orders, "orders", 1000, "orders of each kind in a round")
		flag.IntVar(&o.waiting, "waiting", 100_000, "waiting sagas")
		flag.IntVar(&o.nodes, "nodes", 1, "nodes of the cluster")
		flag.IntVar(&o.callers, "callers", 128, "concurrent callers")
		flag.StringVar(&o.kind, "kind", "", "measure only this kind, in one round")
		flag.IntVar(&o.calls, "calls", 1000, "long calls")
		flag.IntVar(&o.size, "size", 100_000, "bytes in the request of a long call")
		flag.DurationVar(&o.duration, "duration", 5*time.Minute, "duration of a long call")
		flag.Parse()
		if err := run(context.Background(), flag.Arg(0), o, os.Stdout); err != nil {
			log.Fatal(err)
		}
	}
}

func app() worker.App { return worker.App{Name: "sagabench", Kinds: kinds()} }

func run(ctx context.Context, mode string, o options, out io.Writer) error {
	n, measure, flags := &cluster{size: o.nodes, callers: o.callers}, compare, []string(nil)
	switch mode {
	case "waiting": // the budget of a container with 512 MiB
		measure, flags = wait, []string{"--memory-max-mb", "256", "--window", waitingWindow.String()}
	case "calls":
		measure, flags = holdCalls, []string{"--memory-max-mb", fmt.Sprint(containerMiB / 2)}
	case "compiled", "worker":
		if o.kind != "" {
			measure = measureKind
		}
	default:
		return fmt.Errorf("the mode is %q: give compiled, worker, waiting or calls", mode)
	}
	defer n.close()
	if err := n.start(ctx, mode == "worker", flags); err != nil {
		return err
	}
	return measure(ctx, n, o, log.New(out, mode+": ", 0))
}

func order(i int) proto.Message {
	return &v1.Order{Currency: fmt.Sprint("item-", i%stocks), To: &v1.Address{Street: "1 Long Street, Springfield"}}
}

func orderID(number int) string { return fmt.Sprint("order-", number) }

// send sends a command to each of count entities, beginning with the number "first".
func send(ctx context.Context, n *cluster, kind string, first, count int, command func(int) proto.Message) error {
	var next atomic.Int64
	var all errgroup.Group
	n.latencies = make([]time.Duration, count)
	for range n.callers {
		all.Go(func() (err error) {
			for i := int(next.Add(1)); i <= count && err == nil; i = int(next.Add(1)) {
				began := time.Now()
				_, err = n.client.Submit(ctx, kind, orderID(first+i), client.NewKey(), command(i), client.SubmitOptions{})
				n.latencies[i-1] = time.Since(began)
			}
			return err
		})
	}
	return all.Wait()
}

// measureKind sends a quarter of the orders to warm the nodes up, and then measures. The CPU time includes a pause
// for the last acknowledgements and flushes.
func measureKind(ctx context.Context, n *cluster, o options, report *log.Logger) error {
	const pause = 1500 * time.Millisecond
	if err := send(ctx, n, o.kind, o.orders, o.orders/4, order); err != nil {
		return err
	}
	<-time.After(pause)
	began, before := time.Now(), n.cpu()
	if err := send(ctx, n, o.kind, 0, o.orders, order); err != nil {
		return err
	}
	took := time.Since(began)
	<-time.After(pause)
	slices.Sort(n.latencies)
	report.Printf("%s: %.0f per second, p50 %v, p99 %v, %v of CPU each", o.kind, float64(o.orders)/took.Seconds(),
		n.latencies[o.orders/2].Round(10*time.Microsecond), n.latencies[o.orders*99/100].Round(10*time.Microsecond),
		((n.cpu() - before) / time.Duration(o.orders)).Round(time.Microsecond))
	return nil
}

// compare lets the two kinds take turns on one node. Round 0 warms it up.
func compare(ctx context.Context, n *cluster, o options, report *log.Logger) error {
	var took, cpu [2]time.Duration
	var ratios []float64
	for round := range o.rounds + 1 {
		var last [2]time.Duration
		for turn := range 2 {
			i := (round + turn) % 2
			began, before := time.Now(), n.cpu()
			if err := send(ctx, n, []string{string(handWrittenKind), string(declaredKind)}[i], round*o.orders, o.orders, order); err != nil {
				return err
			}
			if last[i] = time.Since(began); round > 0 {
				took[i], cpu[i] = took[i]+last[i], cpu[i]+n.cpu()-before
			}
		}
		ratios = append(ratios, last[0].Seconds()/last[1].Seconds())
	}
	if calls, want := int(n.calls.Load()), 4*(o.rounds+1)*o.orders; calls != want {
		return fmt.Errorf("the vendor has had %d calls instead of %d", calls, want)
	}
	orders := o.rounds * o.orders
	for i, name := range []string{"hand-written", "declared"} {
		report.Printf("%s: %.0f orders per second, %v of CPU each", name, float64(orders)/took[i].Seconds(), (cpu[i] / time.Duration(orders)).Round(time.Microsecond))
	}
	report.Printf("declared ÷ hand-written: %.2f (rounds: %.2f to %.2f)", took[0].Seconds()/took[1].Seconds(), slices.Min(ratios[1:]), slices.Max(ratios[1:]))
	return nil
}

func wait(ctx context.Context, n *cluster, o options, report *log.Logger) error {
	if err := send(ctx, n, string(waitingKind), 0, o.waiting, order); err != nil {
		return err
	}
	counts, err := n.writ(ctx, "sagas", "count")
	if err != nil {
		return err
	}
	report.Printf("%s\n%s", n.memory(), counts)
	if err := send(ctx, n, string(waitingKind), 0, o.waiting, func(int) proto.Message { return &v1.Touch{} }); err != nil {
		return err
	}
	approved := time.Now()
	<-time.After(waitingWindow)
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	err = n.Nodes[0].Await(ctx, 250*time.Millisecond, func(ctx context.Context) error {
		left, err := n.writ(ctx, "sagas", "count", "--state", "all", "--json")
		if len(bytes.TrimSpace(left)) > 0 {
			return fmt.Errorf("these sagas are left: %s", left)
		}
		return err
	})
	if err == nil {
		report.Printf("no saga is stored %v after the last approval, with a window of %v; %s", time.Since(approved).Round(time.Second), waitingWindow, n.memory())
	}
	return err
}

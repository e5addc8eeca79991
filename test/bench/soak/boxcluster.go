package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/client"
	"writ/base/syncutil"
	"writ/internal/tools/process"
)

const (
	boxClients = 32
	// killInterval is how long a node runs between two kills.
	killInterval = 2 * time.Second
)

// boxCluster is a cluster of -nodes nodes in containers of at most 512 MiB. It has the kind box and one sink,
// whose receiver is down until receive is called.
type boxCluster struct {
	nodes  []*node
	client *client.Client

	receiver http.Server
	mu       sync.Mutex
	received map[string]bool // the ids of the events

	peak  float64 // the most anonymous memory of any node, in bytes
	kills int
}

// withBoxes runs an experiment on a new cluster, and audits it. It has no result if the kernel kills a node.
func withBoxes(ctx context.Context, o options, flags []string, experiment func(*boxCluster) ([]result, error)) (_ []result, err error) {
	if o.writ, err = os.Executable(); err != nil {
		return nil, err
	}
	o.memoryMB = min(o.memoryMB, mixedMemoryMB)
	return withManyNodes(ctx, o, o.nodes, func(nodes []*node) (_ []result, err error) {
		c := &boxCluster{nodes: nodes, received: map[string]bool{}}
		var addrs []string
		for _, n := range nodes {
			n.env, n.flags, addrs = []string{churnNodeEnv + "=1"}, flags, append(addrs, n.address(grpcPort))
		}
		if err := startCluster(ctx, nodes, defaultShards); err != nil {
			return nil, err
		}
		if c.client, err = client.New(client.Config{Addresses: addrs, CallTimeout: 5 * time.Minute, AttemptTimeout: 30 * time.Second}); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, c.client.Close(), c.receiver.Close()) }()
		file := filepath.Join(nodes[0].root, "sinks.json")
		if err := os.WriteFile(file, fmt.Appendf(nil, `{%q: {"webhook": {"url": "http://%s/"}}}`, sinkName, c.receiverAddress()), 0o600); err != nil {
			return nil, err
		}
		if err := c.operate(ctx, "sinks", "set", "-f", file); err != nil {
			return nil, err
		}
		results, err := experiment(c)
		if err == nil {
			began := time.Now()
			err = c.watch(ctx, 0, nodes[0].audit)
			log.Printf("the audit took %.0f s", time.Since(began).Seconds())
		}
		return append(results, result{name: "peak anonymous memory, MB", value: c.peak / 1e6}), err
	})
}

func (c *boxCluster) operate(ctx context.Context, args ...string) error {
	_, err := c.nodes[0].command(ctx, append(args, "--addr", c.nodes[0].address(grpcPort))...)
	return err
}

func (c *boxCluster) receiverAddress() string { return c.nodes[0].address(len(c.nodes) * nodePorts) }

// receive starts the sink's receiver.
func (c *boxCluster) receive() error {
	listener, err := net.Listen("tcp", c.receiverAddress())
	if err != nil {
		return err
	}
	c.receiver.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err == nil && r.Method == http.MethodPost {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.received[r.Header.Get("webhook-id")] = true
		}
	})
	go func() { _ = c.receiver.Serve(listener) }() // ends when withBoxes closes the server
	return nil
}

// watch runs work, and meanwhile samples the nodes' memory and kills them in turns, up to the given number of
// times. It fails if a node exits by itself.
func (c *boxCluster) watch(ctx context.Context, kills int, work func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	var working sync.WaitGroup
	defer working.Wait()
	defer cancel()
	done := make(chan error, 1)
	working.Go(func() { done <- work(ctx) })
	for started := time.Now(); ; {
		select {
		case err := <-done:
			return err
		case <-time.After(100 * time.Millisecond):
		}
		for _, n := range c.nodes {
			if err := n.alive(); err != nil {
				return fmt.Errorf("%s: %w", n.id, err)
			}
			kB, _ := process.Stat(n.pid, "status", "RssAnon") // the next round reports a node that has exited
			c.peak = max(c.peak, kB*1024)
		}
		if kills > 0 && time.Since(started) > killInterval {
			n := c.nodes[c.kills%len(c.nodes)]
			n.stop(ctx, syscall.SIGKILL)
			if _, err := n.start(ctx); err != nil {
				return err
			}
			kills, c.kills, started = kills-1, c.kills+1, time.Now()
		}
	}
}

// forEach calls f for the numbers below n, from boxClients goroutines.
func forEach(ctx context.Context, n int, f func(context.Context, int) error) error {
	work, ctx := errgroup.WithContext(ctx)
	work.SetLimit(boxClients)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		work.Go(func() error { return f(ctx, i) })
	}
	return work.Wait()
}

// submit sends a task again if it has waited for longer than the window, so in rows with a short window the
// task must be safe to repeat.
func (c *boxCluster) submit(ctx context.Context, id string, t task) error {
	for {
		_, err := c.client.Submit(ctx, string(boxes), id, client.NewKey(), t.message(), client.SubmitOptions{})
		if e, ok := errors.AsType[*client.Error](err); !ok || e.Reason != client.ReasonExpired {
			return err
		}
	}
}

// tell gives a task to each of the boxes 0 to n-1.
func (c *boxCluster) tell(ctx context.Context, n int, of func(i int) task) error {
	began := time.Now()
	err := c.watch(ctx, 0, func(ctx context.Context) error {
		return forEach(ctx, n, func(ctx context.Context, i int) error { return c.submit(ctx, fmt.Sprint(i), of(i)) })
	})
	log.Printf("%d commands took %.0f s, peak memory %.0f MB", n, time.Since(began).Seconds(), c.peak/1e6)
	return err
}

// fill creates the boxes 0 to n-1, with states of the given size.
func (c *boxCluster) fill(ctx context.Context, n, size int) error {
	return c.tell(ctx, n, func(int) task { return task{State: size} })
}

// awaitCounts waits until the boxes 0 to n-1 have counted so many events and timers, and the receiver has got
// so many calls. It fails if there are more.
func (c *boxCluster) awaitCounts(ctx context.Context, n, counted, calls int) error {
	for wait := time.Duration(0); syncutil.Sleep(ctx, wait); wait = killInterval {
		events, err := c.waiting(ctx)
		if err != nil || events > 0 {
			continue
		}
		var sum atomic.Int64
		if err := forEach(ctx, n, func(ctx context.Context, i int) error {
			got, _, err := client.Ask(ctx, c.client, boxCount(), fmt.Sprint(i), &count{})
			sum.Add(got.GetValue())
			return err
		}); err != nil {
			return err
		}
		c.mu.Lock()
		received := len(c.received)
		c.mu.Unlock()
		status := fmt.Errorf("%d of %d events and timers have taken effect, and %d of %d calls", sum.Load(), counted, received, calls)
		switch {
		case int(sum.Load()) > counted || received > calls:
			return status
		case int(sum.Load()) == counted && received == calls:
			return nil
		}
		log.Print(status)
	}
	return ctx.Err()
}

// search makes many lists and change streams read the states of the boxes 0 to n-1 at the same time.
func (c *boxCluster) search(ctx context.Context, n int) error {
	const lists, kindStreams, entityStreams = 8, 8, 1000
	work, ctx := errgroup.WithContext(ctx)
	for i := range lists + kindStreams + entityStreams {
		work.Go(func() error {
			if i < lists {
				_, err := client.ListPage(ctx, c.client, boxes, client.ListOptions{States: true})
				return err
			}
			options := client.WatchOptions{Existing: true}
			if i >= lists+kindStreams {
				options.ID = fmt.Sprint(i % n)
			}
			for batch, err := range client.Watch(ctx, c.client, boxes, options) {
				if err != nil || len(batch.Entities) > 0 {
					return err
				}
			}
			return errors.New("a change stream has ended without a change")
		})
	}
	return work.Wait()
}

// waiting returns the number of events in the outboxes. It fails if a node is not ready.
func (c *boxCluster) waiting(ctx context.Context) (events float64, _ error) {
	for _, n := range c.nodes {
		_, unready := n.get(ctx, "/readyz")
		m, err := n.metrics(ctx)
		if unready != nil || err != nil {
			return 0, errors.Join(unready, err)
		}
		events += m["writ_outbox_rows"]
	}
	return events, nil
}

// content returns what one node stores, in bytes. It restarts that node to flush it.
func (c *boxCluster) content(ctx context.Context) (float64, error) {
	m, err := c.nodes[0].flushed(ctx)
	return m["writ_shard_file_live_bytes"], err
}

// lastingContent is like content, but first waits until the short window has passed.
func (c *boxCluster) lastingContent(ctx context.Context) (float64, error) {
	if err := c.watch(ctx, 0, func(ctx context.Context) error { _, err := c.nodes[0].settled(ctx); return err }); err != nil {
		return 0, err
	}
	return c.content(ctx)
}

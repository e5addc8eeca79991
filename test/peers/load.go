package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// peer measures the service on a store, whose servers start starts.
func peer(name string, start func(*run) (endpoints []string, err error)) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		endpoints, err := start(r)
		if err != nil {
			return figures{}, err
		}
		address := r.address()
		if err := r.startChild(besideClients, append([]string{"service", name, address}, endpoints...)...); err != nil {
			return figures{}, err
		}
		if err := awaitPort(ctx, address); err != nil {
			return figures{}, err
		}
		return load(ctx, r, address)
	}
}

func awaitPort(ctx context.Context, address string) error {
	return eventually(ctx, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// load does to a service what "writ bench" does to Writ.
func load(ctx context.Context, r *run, address string) (figures, error) {
	conn, err := grpc.NewClient("passthrough:///"+address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	if err != nil {
		return figures{}, err
	}
	defer func() { _ = conn.Close() }()
	before, from := r.processorSeconds(), time.Now().Add(r.warmup)
	var all [clients]client
	var wg sync.WaitGroup
	next := pacer(r.rate)
	for i := range all {
		wg.Go(func() { all[i].err = all[i].run(ctx, conn, next, from, from.Add(r.duration)) })
	}
	wg.Wait()
	used := r.processorSeconds() - before // in the peer's favour: its relay may be behind
	var total client
	for _, c := range all {
		total = client{total.done.plus(c.done), append(total.ms, c.ms...), cmp.Or(total.err, c.err)}
	}
	n := len(total.ms)
	if total.err != nil || n == 0 {
		return figures{}, cmp.Or(total.err, errors.New("no command was answered while measuring"))
	}
	slices.Sort(total.ms)
	return figures{
		perSecond: float64(n) / r.duration.Seconds(), p50: total.ms[n/2], p99: total.ms[n*99/100],
		processor: 1000 * used / float64(total.done.Count),
	}, eventually(ctx, func() error { return check(ctx, conn, total.done) })
}

// check passes if every command has had one effect on an account, and one on a statement.
func check(ctx context.Context, conn *grpc.ClientConn, done tally) error {
	out, err := invoke(ctx, conn, "/peers/Audit", nil)
	var got audit
	if err := cmp.Or(err, json.Unmarshal(out, &got)); err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	if want := (audit{Accounts: done, Statements: done, Keys: 2 * done.Count}); got != want {
		return fmt.Errorf("audit: the store holds %+v, want %+v", got, want)
	}
	return nil
}

// pacer returns a function that waits until the next command is due, and returns that time. Without a rate, a
// command is due as soon as a client is free.
func pacer(rate int) func() time.Time {
	if rate == 0 {
		return time.Now
	}
	var taken atomic.Int64
	begin := time.Now()
	return func() time.Time {
		due := begin.Add(time.Duration(taken.Add(1)) * time.Second / time.Duration(rate))
		<-time.After(time.Until(due))
		return due
	}
}

// client sends its next command when the last one is answered.
type client struct {
	done tally
	ms   []float64 // of the answers that were measured
	err  error
}

func (c *client) run(ctx context.Context, conn *grpc.ClientConn, next func() time.Time, from, to time.Time) error {
	cmd := command(bytes.Repeat([]byte("x"), commandHead+payload))
	for began := next(); time.Now().Before(to); began = next() {
		rand.Read(cmd[:commandHead])
		answer, err := invoke(ctx, conn, "/peers/Execute", cmd)
		if err != nil {
			return err
		}
		c.done = c.done.plus(cmd.effect())
		if now := time.Now(); now.After(from) && now.Before(to) {
			c.ms = append(c.ms, 1e3*now.Sub(began).Seconds())
		}
		if mrand.Float64() < duplicates {
			if again, err := invoke(ctx, conn, "/peers/Execute", cmd); !bytes.Equal(again, answer) {
				return cmp.Or(err, errors.New("a command that was sent twice has got two answers"))
			}
		}
	}
	return nil
}

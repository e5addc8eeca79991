package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// caller is a client of the system that is measured. A store is one too.
type caller interface {
	// execute is one transaction: it looks the key up, changes the account, and stores the answer and an
	// event. A key that is known gets its stored answer.
	execute(ctx context.Context, c command) (tally, error)
	// read returns an account, with every command that was answered before the call.
	read(ctx context.Context, account int) (tally, error)
}

// These suffixes name the loads that follow a row's commands.
const (
	ofReads = ": reads"
	ofMix   = ": nine reads to one command"
)

// load drives one running system, in the same way whatever it is.
type load struct {
	*run
	clients, payload int
	// settle, if set, waits for the events of a measurement, so that their CPU time counts.
	settle func(ctx context.Context, commandsPerSecond float64) error
	// beside, if set, runs while the clients do. It gets the period that is measured, and may report the events' delay.
	beside func(ctx context.Context, from, to time.Time) (eventDelay float64, _ error)

	done     tally
	versions []atomic.Int64 // of each account, as far as commands have been answered
}

func newLoad(r *run, payload int) *load {
	return &load{run: r, clients: clients, payload: payload, versions: make([]atomic.Int64, r.entities)}
}

// all measures commands, reads and their mix. It calls audit after commands, which also lets a relay catch up.
func (l *load) all(ctx context.Context, via caller, audit func() error) (commands figures, err error) {
	for _, part := range []struct {
		suffix string
		reads  float64
	}{{"", 0}, {ofReads, 1}, {ofMix, 0.9}} {
		f, err := l.measure(ctx, via, part.reads)
		if err == nil && part.reads < 1 {
			err = audit()
		}
		if err != nil || l.workers {
			return f, err
		}
		if part.suffix == "" {
			// The stores are warm now, and reads are many, so shorter runs suffice.
			commands, l.warmup, l.duration = f, min(l.warmup, time.Second), l.duration/2
		} else {
			l.further[part.suffix] = f
		}
	}
	return commands, nil
}

// measure runs the clients once. The given share of their calls are reads, of accounts that exist.
func (l *load) measure(ctx context.Context, via caller, reads float64) (figures, error) {
	return l.measureFrom(ctx, via, reads, time.Now().Add(l.warmup))
}

// measureFrom is like [load.measure], with a warm-up that ends at the given time.
func (l *load) measureFrom(ctx context.Context, via caller, reads float64, from time.Time) (figures, error) {
	var existing []int
	for i := range l.versions {
		if l.versions[i].Load() > 0 {
			existing = append(existing, i)
		}
	}
	before, next := l.processorSeconds(), pacer(l.rate)
	all := make([]loadClient, l.clients)
	running, calls := errgroup.WithContext(ctx)
	for i := range all {
		all[i] = loadClient{load: l, via: via, reads: reads, existing: existing}
		running.Go(func() error { return all[i].call(calls, next, from, from.Add(l.duration)) })
	}
	var delay float64
	if l.beside != nil {
		running.Go(func() (err error) {
			delay, err = l.beside(calls, from, from.Add(l.duration))
			return err
		})
	}
	err := running.Wait()
	var total loadClient
	for _, u := range all {
		l.done, total.calls, total.ms = l.done.plus(u.done), total.calls+u.calls, append(total.ms, u.ms...)
		total.late += u.late
	}
	n := len(total.ms)
	if err != nil || n == 0 {
		return figures{}, cmp.Or(err, errors.New("no call was answered while measuring"))
	}
	rate := float64(n-total.late) / l.duration.Seconds()
	if l.settle != nil {
		err = l.settle(ctx, rate*(1-reads))
	}
	used := l.processorSeconds() - before
	slices.Sort(total.ms)
	return figures{
		perSecond: rate, p50: total.ms[n/2], p99: total.ms[n*99/100], longest: total.ms[n-1],
		processor: 1000 * used / float64(total.calls), eventDelay: delay,
	}, err
}

// pacer returns a function that waits until the next call is due, and returns that time. Without a rate, a
// call is due as soon as a client is free.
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

// loadClient makes its next call when the last one is answered.
type loadClient struct {
	load     *load
	via      caller
	reads    float64
	existing []int

	done  tally
	calls int
	late  int       // calls that were answered after the end, which count only for the latency
	ms    []float64 // of the calls that were measured
}

func (u *loadClient) call(ctx context.Context, next func() time.Time, from, to time.Time) error {
	cmd := command(bytes.Repeat([]byte("x"), commandHead+u.load.payload))
	for began := next(); time.Now().Before(to); began = next() {
		var answer tally
		var err error
		reads := mrand.Float64() < u.reads
		if reads {
			err = u.read(ctx)
		} else {
			answer, err = u.execute(ctx, cmd)
		}
		if err != nil {
			return err
		}
		u.calls++
		now := time.Now()
		if now.After(from) { // also after the end, so that no stall is left out
			u.ms = append(u.ms, 1e3*now.Sub(began).Seconds())
		}
		if now.After(to) {
			u.late++
		}
		if !reads && mrand.Float64() < duplicates {
			if again, err := u.via.execute(ctx, cmd); again != answer {
				return cmp.Or(err, errors.New("a command that was sent twice has got two answers"))
			}
		}
	}
	return nil
}

// execute makes cmd a new command, and sends it.
func (u *loadClient) execute(ctx context.Context, cmd command) (tally, error) {
	rand.Read(cmd[:commandHead])
	answer, err := u.via.execute(ctx, cmd)
	if err == nil {
		u.done = u.done.plus(cmd.effect())
		u.load.versions[cmd.entity()].Add(1)
	}
	return answer, err
}

func (u *loadClient) read(ctx context.Context) error {
	account := u.existing[mrand.IntN(len(u.existing))]
	answered := u.load.versions[account].Load()
	got, err := u.via.read(ctx, account)
	if err == nil && got.Count < answered {
		return fmt.Errorf("a read of account %d shows %d commands, after %d were answered", account, got.Count, answered)
	}
	return err
}

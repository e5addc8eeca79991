package main

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os/exec"
	"regexp"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"writ/actors/client"
	"writ/internal/tools/process"
	accountv1 "writ/proto/writ/account/v1"
)

const (
	// depositors is the number of concurrent clients in the row jobs.
	depositors = 256
	jobName    = "soak"
)

var exportedBalance = regexp.MustCompile(`"amount_minor": ?"?(\d+)`)

// jobRun is one run of the row jobs.
type jobRun struct {
	*node
	cl       *client.Client
	deposits atomic.Int64
}

// batchJob checks that a job and an export leave clients most of their throughput. To keep the row short, the
// clients run only while they are measured, and the job and the export then finish on an idle node.
func batchJob(ctx context.Context, o options) ([]result, error) {
	return withNode(ctx, o, func(n *node) (_ []result, err error) {
		if _, err := n.start(ctx); err != nil {
			return nil, err
		}
		r := &jobRun{node: n}
		if r.cl, err = n.client(); err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, r.cl.Close()) }()
		var next atomic.Int64
		if err := r.deposit(ctx, func() int { return int(next.Add(1) - 1) }); err != nil {
			return nil, fmt.Errorf("create the accounts: %w", err)
		}
		ofJob, err := r.job(ctx)
		if err != nil {
			return nil, err
		}
		ofExport, err := r.export(ctx)
		if err != nil {
			return nil, err
		}
		anonymousKB, err := process.Stat(n.pid, "status", "RssAnon")
		return append(append(ofJob, ofExport...), result{name: "anonymous memory at the end, MB", value: anonymousKB * 1024 / 1e6}), errors.Join(err, n.alive())
	})
}

// deposit makes deposits of one unit, until choose returns a number that is not an account's.
func (r *jobRun) deposit(ctx context.Context, choose func() int) error {
	work, ctx := errgroup.WithContext(ctx)
	for range depositors {
		work.Go(func() error {
			for i := choose(); i < r.entities; i = choose() {
				command := &accountv1.Deposit{AmountMinor: 1, Currency: "EUR"}
				if _, err := r.cl.Submit(ctx, "account", fmt.Sprint("a", i), client.NewKey(), command, client.SubmitOptions{}); err != nil {
					return err
				}
				r.deposits.Add(1)
			}
			return nil
		})
	}
	return work.Wait()
}

// throughput loads the node for a third of -brief, and returns the commands per second. It calls begin once the
// load is up.
func (r *jobRun) throughput(ctx context.Context, begin func() error) (float64, error) {
	var stop atomic.Bool
	var load errgroup.Group
	load.Go(func() error {
		return r.deposit(ctx, func() int {
			if stop.Load() {
				return r.entities
			}
			return rand.IntN(r.entities)
		})
	})
	wait := func(d time.Duration) error {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return ctx.Err()
	}
	err := errors.Join(wait(r.brief/20), begin())
	before, began := r.deposits.Load(), time.Now()
	err = errors.Join(err, wait(r.brief/3))
	rate := float64(r.deposits.Load()-before) / time.Since(began).Seconds()
	stop.Store(true)
	return rate, errors.Join(err, load.Wait())
}

func (r *jobRun) operate(ctx context.Context, args ...string) error {
	_, err := r.command(ctx, append(args, "--addr", r.address(grpcPort))...)
	return err
}

func undisturbed() error { return nil }

func (r *jobRun) job(ctx context.Context) ([]result, error) {
	alone, err := r.throughput(ctx, undisturbed)
	if err != nil {
		return nil, err
	}
	executed := func() (float64, error) {
		m, err := r.metrics(ctx)
		return m["writ_job_entities_total"], err
	}
	beside, err := r.throughput(ctx, func() error {
		return r.operate(ctx, "entities", "send", "--kind", "account", "--command", "Deposit",
			"--data", `{"amount_minor": 1, "currency": "EUR"}`, "--name", jobName, "--detach")
	})
	underLoad, metricsErr := executed()
	if err := errors.Join(err, metricsErr); err != nil {
		return nil, err
	}
	log.Printf("the job has handled %.0f entities under load", underLoad)
	began := time.Now()
	if err := r.operate(ctx, "jobs", "show", jobName, "--follow"); err != nil {
		return nil, err
	}
	return []result{
		{name: "commands per second without a job", value: alone},
		{"throughput during the job ÷ that before it", beside / alone, "≥", 0.8, true},
		{"the job's entities per second under load", underLoad / (r.brief / 3).Seconds(), "≥", 150, true},
		{name: "the same on the idle node", value: (float64(r.entities) - underLoad) / time.Since(began).Seconds()},
	}, nil
}

// export measures an export under load. A second export, without load, proves that the job took effect once.
func (r *jobRun) export(ctx context.Context) ([]result, error) {
	alone, err := r.throughput(ctx, undisturbed)
	if err != nil {
		return nil, err
	}
	var exporting errgroup.Group
	var lines, exports atomic.Int64
	var stop atomic.Bool
	beside, err := r.throughput(ctx, func() error {
		exporting.Go(func() (err error) {
			for ; err == nil && !stop.Load(); exports.Add(1) {
				_, err = r.balances(ctx, &lines)
			}
			return err
		})
		return nil
	})
	underLoad := lines.Load()
	stop.Store(true)
	if err := errors.Join(err, exporting.Wait()); err != nil {
		return nil, err
	}
	sum, err := r.balances(ctx, &lines)
	if want := (exports.Load() + 1) * int64(r.entities); err == nil && lines.Load() != want {
		err = fmt.Errorf("the exports have %d lines, and not %d", lines.Load(), want)
	}
	if want := r.deposits.Load() + int64(r.entities); err == nil && sum != want {
		err = fmt.Errorf("the balances add up to %d, and the deposits of the clients and the job to %d", sum, want)
	}
	return []result{
		{"throughput during the export ÷ that before it", beside / alone, "≥", 0.8, true},
		{"exported states per second under load", float64(underLoad) / (r.brief / 3).Seconds(), "≥", 1000, true},
	}, err
}

// balances exports all accounts, and returns the sum of their balances. It counts them in lines.
func (r *jobRun) balances(ctx context.Context, lines *atomic.Int64) (sum int64, _ error) {
	var said bytes.Buffer
	export := exec.CommandContext(ctx, r.writ, "export", "--kind", "account", "--states", "--addr", r.address(grpcPort))
	export.Stderr = &said
	out, err := export.StdoutPipe()
	if err == nil {
		err = export.Start()
	}
	if err != nil {
		return 0, err
	}
	for scanner := bufio.NewScanner(out); scanner.Scan(); lines.Add(1) {
		if m := exportedBalance.FindSubmatch(scanner.Bytes()); m != nil {
			balance, _ := strconv.ParseInt(string(m[1]), 10, 64) // a wrong number shows in the sum
			sum += balance
		}
	}
	if err := export.Wait(); err != nil {
		return 0, fmt.Errorf("export: %w: %s", err, &said)
	}
	return sum, nil
}

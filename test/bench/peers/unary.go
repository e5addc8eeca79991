package main

import (
	"context"
	"crypto/rand"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/syncutil"
	accountv1 "writ/proto/writ/account/v1"
	writv1 "writ/proto/writ/v1"
)

// unaryCommands is the standard load on an open cluster, in unary calls to random nodes.
func unaryCommands(nodes int) prepare { return standardLoad(nodes, viaGRPC) }

// withEventProbe also times single events beside unary commands.
func withEventProbe(start prepare) prepare {
	return func(ctx context.Context, r *run) (*load, caller, func() error, error) {
		l, via, _, err := start(ctx, r)
		if err == nil {
			l.beside = via.(generatedCaller).timeEvents
		}
		return l, via, func() error { return r.auditNodes(ctx) }, err // the load has not counted the probe's commands
	}
}

// timeEvents sends transfers to new accounts, one after the other. It returns the median time in milliseconds until a
// read of such an account shows the money.
func (g generatedCaller) timeEvents(ctx context.Context, from, to time.Time) (float64, error) {
	const payer, pause, poll = "payer", 50 * time.Millisecond, 2 * time.Millisecond
	submit := func(command proto.Message) error {
		packed, err := anypb.New(command)
		if err == nil {
			_, err = g(0).Submit(ctx, &writv1.SubmitRequest{Entity: &writv1.EntityRef{Kind: "account", Id: payer}, IdempotencyKey: rand.Text(), Command: packed})
		}
		return err
	}
	if err := submit(&accountv1.Deposit{AmountMinor: 1e9, Currency: "EUR"}); err != nil {
		return 0, err
	}
	var ms []float64
	for syncutil.Sleep(ctx, max(pause, time.Until(from))) && time.Now().Before(to) {
		payee, began := &writv1.EntityRef{Kind: "account", Id: rand.Text()}, time.Now()
		if err := submit(&accountv1.Transfer{To: payee.GetId(), AmountMinor: 1, Currency: "EUR"}); err != nil {
			return 0, err
		}
		for {
			res, err := g(0).Read(ctx, &writv1.ReadRequest{Entity: payee})
			if err != nil && status.Code(err) != codes.NotFound {
				return 0, err
			}
			if res.GetVersion() > 0 {
				break
			}
			syncutil.Sleep(ctx, poll)
		}
		ms = append(ms, 1e3*time.Since(began).Seconds())
	}
	_, median, _ := spreadOf(ms)
	return median, ctx.Err()
}

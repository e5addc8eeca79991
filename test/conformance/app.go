// Package conformance tests a worker library against real nodes. Each library implements the application of
// this file and of saga.go, and passes the command that runs it to [Run].
package conformance

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/entity"
	"writ/actors/worker"
	v1 "writ/test/proto/writ/conformance/v1"
)

const (
	boxes entity.Name[*v1.Box]   = "box"
	items entity.Table[*v1.Item] = "items"
)

var (
	add       = entity.NewCommand[*v1.Add, *v1.Box](boxes)
	label     = entity.NewCommand[*v1.Label, *v1.Box](boxes)
	put       = entity.NewCommand[*v1.Put, *v1.Total](boxes)
	remind    = entity.NewCommand[*v1.Remind, *v1.Box](boxes)
	ring      = entity.NewCommand[*v1.Ring, *v1.Box](boxes)
	hold      = entity.NewCommand[*v1.Wait, *v1.Box](boxes)
	release   = entity.NewCommand[*v1.Release, *v1.Box](boxes)
	charge    = entity.NewCommand[*v1.Charge, *v1.Box](boxes)
	misbehave = entity.NewCommand[*v1.Misbehave, *v1.Box](boxes)
	remove    = entity.NewCommand[*v1.Remove, *v1.Box](boxes)
	added     = entity.NewEvent[*v1.Added](boxes)
	echo      = entity.NewEvent[*v1.Echo](boxes)
	sum       = entity.NewQuery[*v1.Sum, *v1.Total](boxes)
	history   = entity.NewJournal[*v1.Added](boxes, "history")
	processor = entity.NewSink[*v1.Charge, *v1.Receipt](boxes, "processor", `{"http": {"key_window": "24h", "declined": [402]}}`)
	vendor    = entity.NewSink[*v1.Charge, *v1.Receipt](boxes, "vendor", `{"worker": {"key_window": "24h", "timeout": "3s"}}`)
	hooks     = entity.NewSource("hooks", `{"webhook": {"retry_horizon": "1h"}}`)
)

// App returns the application in Go.
func App() worker.App {
	k := boxes.Kind()
	items.Keep(k)
	history.Keep(k)
	entity.IndexField(k, "label", "label")
	add.Handle(k, onAdd, hooks.Route("added", `{"id": "/box", "fields": "/data"}`))
	added.On(k, onAdded)
	label.Handle(k, onLabel)
	put.Handle(k, onPut)
	sum.Read(k, onSum)
	remind.Handle(k, onRemind)
	ring.Handle(k, onRing, entity.Private())
	hold.Handle(k, onWait)
	hold.OnDeadline(k, onDeadline)
	echo.On(k, onEcho)
	release.Handle(k, onRelease)
	charge.Handle(k, onCharge)
	processor.OnAnswer(k, onAnswer)
	vendor.OnAnswer(k, onVendorAnswer)
	misbehave.Handle(k, onMisbehave)
	remove.Handle(k, onRemove)
	defineRequests(k)
	defineSaga(k)
	defineParent(k)
	return worker.App{Name: "writ.conformance.v1", Kinds: []entity.Definer{k}, Functions: []worker.SinkFunction{vendorFunction()}}
}

func onAdd(c *entity.Context, b *v1.Box, cmd *v1.Add) (*v1.Box, error) {
	b.Total += cmd.GetN() // first, so that a refusal has a change to undo
	switch {
	case cmd.GetN() < 0:
		return nil, c.Invalid("n", "must not be negative")
	case cmd.GetN() == 0 || cmd.GetN() == 13:
		return nil, c.RejectWith(entity.Details{"box": c.ID()}, entity.OutOfRange, "UNLUCKY", "not this number")
	}
	history.Append(c, &v1.Added{N: cmd.GetN()})
	if to := cmd.GetForwardTo(); to != "" {
		added.Emit(c, to, &v1.Added{N: cmd.GetN()})
	}
	if source := c.Caller().Source; source != "" {
		b.Notes = append(b.Notes, "source "+source)
	}
	c.Log().Debug("added", slog.Int64("n", cmd.GetN()))
	return b, nil
}

func onAdded(c *entity.Context, b *v1.Box, event *v1.Added) error {
	if !c.Exists() {
		return c.Ignore()
	}
	b.Total += event.GetN()
	b.Label = "from " + c.Source().Kind + "/" + c.Source().ID
	return nil
}

func onLabel(_ *entity.Context, b *v1.Box, cmd *v1.Label) (*v1.Box, error) {
	b.Label = cmd.GetLabel()
	return b, nil
}

// onPut replies with the number of items that existed before, and the sum of the new values.
func onPut(c *entity.Context, _ *v1.Box, cmd *v1.Put) (*v1.Total, error) {
	total := &v1.Total{}
	for _, item := range cmd.GetItems() {
		n := item.GetN()
		if old, found := items.Get(c, item.GetKey()); found {
			total.Count++
			n += old.GetN()
		}
		if total.Sum += n; n == 0 {
			items.Delete(c, item.GetKey())
		} else {
			items.Put(c, item.GetKey(), &v1.Item{Key: item.GetKey(), N: n})
		}
	}
	return total, nil
}

func onSum(c *entity.Context, _ *v1.Box, q *v1.Sum) (*v1.Total, error) {
	total := &v1.Total{}
	for _, item := range items.Range(c, q.GetStart(), q.GetEnd()) {
		total.Count++
		total.Sum += item.GetN()
	}
	return total, nil
}

func onRemind(c *entity.Context, b *v1.Box, cmd *v1.Remind) (*v1.Box, error) {
	if cmd.GetAfterMs() == 0 {
		c.CancelTimer(cmd.GetName())
	} else {
		c.SetTimer(cmd.GetName(), entity.Timer{After: time.Duration(cmd.GetAfterMs()) * time.Millisecond, Command: &v1.Ring{}})
	}
	return b, nil
}

func onRing(c *entity.Context, b *v1.Box, _ *v1.Ring) (*v1.Box, error) {
	if !c.Due().IsZero() && !c.Due().After(c.Time()) {
		b.Notes = append(b.Notes, "timer "+c.Caller().Timer)
	}
	return b, nil
}

func onWait(c *entity.Context, b *v1.Box, cmd *v1.Wait) (*v1.Box, error) {
	b.Notes = append(b.Notes, "waiting")
	if cmd.GetEcho() {
		echo.Emit(c, c.ID(), &v1.Echo{})
	}
	return nil, c.ReplyLater(time.Duration(cmd.GetWithinMs()) * time.Millisecond)
}

func onDeadline(_ *entity.Context, b *v1.Box, p *entity.Pending[*v1.Wait, *v1.Box]) error {
	b.Notes = append(b.Notes, fmt.Sprint("deadline ", p.Command().GetWithinMs()))
	p.Reject(entity.FailedPrecondition, "LATE", "nobody came")
	return nil
}

func onEcho(c *entity.Context, _ *v1.Box, _ *v1.Echo) error {
	hold.Pending(c).Reply(&v1.Box{Label: "echo"})
	return nil
}

func onRelease(c *entity.Context, b *v1.Box, _ *v1.Release) (*v1.Box, error) {
	for _, p := range hold.AllPending(c) {
		b.Total++
		p.Reply(&v1.Box{Label: "released", Total: p.Command().GetWithinMs()})
	}
	return b, nil
}

func onCharge(c *entity.Context, b *v1.Box, cmd *v1.Charge) (*v1.Box, error) {
	to := processor
	if cmd.GetN() >= 100 {
		to = vendor
	}
	options := entity.EmitOptions{Key: fmt.Sprint("charge-", cmd.GetN())}
	if cmd.GetN() >= 1000 { // the amount is a deadline in Unix seconds
		options.Deadline = time.Unix(cmd.GetN(), 0)
	}
	to.EmitWith(c, c.ID(), cmd, options)
	return b, nil
}

func onAnswer(_ *entity.Context, b *v1.Box, a entity.Answer[*v1.Charge, *v1.Receipt]) error {
	if a.Declined != nil {
		b.Notes = append(b.Notes, fmt.Sprint("declined ", a.Request.GetN(), " ", a.Status))
	} else {
		b.Notes = append(b.Notes, fmt.Sprint("paid ", a.Request.GetN(), " ", a.Reply.GetId()))
	}
	return nil
}

// vendorFunction returns a function whose behavior depends on the amount.
func vendorFunction() worker.SinkFunction {
	var postponed, cancelled atomic.Bool
	released := make(chan struct{})
	release := sync.OnceFunc(func() { close(released) })
	return worker.Function(vendor, func(ctx context.Context, call worker.SinkCall, request *v1.Charge) (*v1.Receipt, error) {
		switch n := request.GetN(); {
		case n == 105:
			return nil, context.DeadlineExceeded
		case !call.Deadline.IsZero() && call.Attempt < 3:
			return nil, worker.NotYet(time.Millisecond, "BUSY", "")
		case n >= 1000:
			return &v1.Receipt{Id: fmt.Sprint("until ", call.Deadline.Unix())}, nil
		case n == 100:
			<-released
		case n == 101 && !postponed.Swap(true):
			return nil, worker.NotYet(100*time.Millisecond, "BUSY", "")
		case n == 102 && !call.InDoubt:
			panic("on purpose")
		case n == 102:
			return nil, worker.Reject("EXPIRED", "the card has expired")
		case n == 103 && !cancelled.Load():
			<-ctx.Done()
			cancelled.Store(true)
			return nil, ctx.Err()
		case n == 106:
			<-call.Unwanted
			release()
			return nil, context.Canceled
		case n == 107:
			return &v1.Receipt{Id: "half a character: \xf0"}, nil
		case n == 104:
			release()
		}
		return &v1.Receipt{Id: fmt.Sprint(call.Key, " ", call.Source.Tenant, "/", call.Source.Kind, "/", call.ID)}, nil
	}).Limit(vendorLimit)
}

func onVendorAnswer(_ *entity.Context, b *v1.Box, a entity.Answer[*v1.Charge, *v1.Receipt]) error {
	if a.Expired {
		b.Notes = append(b.Notes, "too late")
		return nil
	}
	b.Notes = append(b.Notes, cmp.Or(a.Headers[":reason"], a.Reply.GetId()))
	return nil
}

func onMisbehave(c *entity.Context, b *v1.Box, cmd *v1.Misbehave) (*v1.Box, error) {
	b.Total++
	switch cmd.GetHow() {
	case "not_yet":
		return nil, c.NotYet(time.Minute, "CLOSED", "come back later")
	case "stray": // a library that refuses this itself may raise instead
		c.Emit(entity.To("stranger", "1"), &v1.Added{N: 1})
		return b, nil
	}
	panic("on purpose")
}

func onRemove(c *entity.Context, b *v1.Box, _ *v1.Remove) (*v1.Box, error) {
	c.Delete()
	return b, nil
}

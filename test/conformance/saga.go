package conformance

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"writ/actors/entity"
	v1 "writ/test/proto/writ/conformance/v1"
)

var (
	take     = entity.NewCommand[*v1.Take, *v1.Total](boxes)
	borrow   = entity.NewCommand[*v1.Borrow, *v1.Box](boxes)
	collect  = entity.NewCommand[*v1.Collect, *v1.Box](boxes)
	delegate = entity.NewCommand[*v1.Delegate, *v1.Box](boxes)
	decide   = entity.NewCommand[*v1.Decide, *v1.Box](boxes)
	loans    = entity.NewRequester(boxes, take)
)

func defineRequests(k *entity.Kind[*v1.Box]) {
	take.Handle(k, func(c *entity.Context, b *v1.Box, cmd *v1.Take) (*v1.Total, error) {
		if b.GetTotal() < cmd.GetN() {
			return nil, c.RejectWith(entity.Details{"has": fmt.Sprint(b.GetTotal())}, entity.OutOfRange, "SHORT", "too few")
		}
		b.Total -= cmd.GetN()
		b.Label = "for " + c.Caller().Entity.Kind + "/" + c.Caller().Entity.ID
		return &v1.Total{Sum: b.GetTotal()}, nil
	}, entity.RequestedBy("box"))
	borrow.Handle(k, func(c *entity.Context, b *v1.Box, cmd *v1.Borrow) (*v1.Box, error) {
		var options entity.EmitOptions
		if cmd.GetLate() {
			options.Deadline = c.Time().Add(-time.Hour)
		}
		loans.EmitWith(c, cmd.GetBox(), &v1.Take{N: cmd.GetN()}, options)
		return b, nil
	})
	loans.OnAnswer(k, func(c *entity.Context, b *v1.Box, a entity.Answer[*v1.Take, *v1.Total]) error {
		switch no, rejected := errors.AsType[*entity.Rejection](a.Declined); {
		case a.Expired:
			b.Notes = append(b.Notes, "too late")
		case a.Request.GetN() == 0: // it asks again, more often than one chain of events allows
			if b.Total++; b.GetTotal() < 40 {
				loans.EmitWith(c, c.Source().ID, a.Request, entity.EmitOptions{NewChain: true})
			}
		case rejected:
			b.Notes = append(b.Notes, fmt.Sprintf("%s %d %s %s", no.Reason, no.Code, no.Message, no.Details()["has"]))
		default:
			b.Notes = append(b.Notes, fmt.Sprintf("%s gave %d, has %d", c.Source().ID, a.Request.GetN(), a.Reply.GetSum()))
		}
		return nil
	})
}

func defineSaga(k *entity.Kind[*v1.Box]) {
	var (
		saga      = collect.Saga(k, time.Hour)
		taken     = entity.NewJoin[*v1.Total](saga, "taken")
		refund    = entity.NewUndo[*v1.Receipt](saga, "refund")
		paid      = entity.NewStep[*v1.Receipt](saga, "paid")
		rested    = entity.NewStep[*emptypb.Empty](saga, "rested")
		decided   = entity.NewStep[*v1.Decide](saga, "decided", "approved")
		undecided = entity.NewRecovery(saga, "undecided")
		done      = entity.NewStep[*v1.Box](saga, "done")
	)
	saga.Start(func(_ *entity.Context, _ *v1.Box, cmd *v1.Collect) (*entity.Next, error) {
		var requests []entity.Request[*v1.Total]
		for _, id := range cmd.GetBoxes() {
			requests = append(requests, take.Request(id, &v1.Take{N: 1}).Undo(add.Request(id, &v1.Add{N: 1})))
		}
		return entity.All(requests, taken).Label(cmd.GetLabel()).Deadline(time.Duration(cmd.GetDeadlineMs()) * time.Millisecond), nil
	})
	taken.Handle(func(c *entity.Context, b *v1.Box, totals []*v1.Total) (*entity.Next, error) {
		for _, total := range totals {
			b.Notes = append(b.Notes, fmt.Sprint("left ", total.GetSum()))
		}
		return vendor.Request(c.ID(), &v1.Charge{N: 200}).UndoWith(refund).Key("fee-" + c.ID()).Timeout(time.Hour).Then(paid), nil
	})
	refund.Handle(func(c *entity.Context, _ *v1.Box, r *v1.Receipt) (entity.AnyRequest, error) {
		return label.Request(c.ID(), &v1.Label{Label: c.Source().Kind + " refunds " + r.GetId()}), nil
	})
	paid.Handle(func(*entity.Context, *v1.Box, *v1.Receipt) (*entity.Next, error) {
		return entity.Sleep(time.Millisecond, rested), nil
	})
	rested.Handle(func(c *entity.Context, _ *v1.Box, _ *emptypb.Empty) (*entity.Next, error) {
		next := entity.Wait(time.Duration(saga.Command(c).GetWaitMs())*time.Millisecond, decided).Otherwise(undecided)
		if saga.Command(c).GetEarly() {
			next = saga.Reply(&v1.Box{Label: "early"}, next)
		}
		return next, nil
	})
	decided.Handle(func(c *entity.Context, _ *v1.Box, d *v1.Decide) (*entity.Next, error) {
		return add.Request(c.ID(), &v1.Add{N: d.GetN()}).Irreversible().Then(done), nil
	})
	undecided.Handle(func(c *entity.Context, _ *v1.Box, why *entity.Rejection) (*entity.Next, error) {
		return label.Request(c.ID(), &v1.Label{Label: why.Reason}).Harmless().Then(done), nil
	})
	done.Handle(func(_ *entity.Context, _, reply *v1.Box) (*entity.Next, error) { return saga.Finish(reply), nil })
	saga.OnUndone(func(_ *entity.Context, b *v1.Box, why *entity.Rejection) error {
		b.Notes = append(b.Notes, "undone "+why.Reason)
		return nil
	})
	decide.Handle(k, func(c *entity.Context, b *v1.Box, cmd *v1.Decide) (*v1.Box, error) {
		if cmd.GetN() < 0 { // it only asks
			b.Label = fmt.Sprint(saga.Running(c, cmd.GetLabel()), " ", saga.Running(c, "other"))
		} else if cmd.GetN() == 0 {
			saga.Cancel(c, cmd.GetLabel())
		} else {
			decided.Signal(c, cmd.GetLabel(), cmd)
		}
		return b, nil
	})
}

func defineParent(k *entity.Kind[*v1.Box]) {
	var (
		saga   = delegate.Saga(k, time.Hour)
		joined = entity.NewJoin[proto.Message](saga, "joined")
		sorted = entity.NewRecovery(saga, "sort")
		ended  = entity.NewStep[*v1.Receipt](saga, "ended")
	)
	saga.Start(func(c *entity.Context, b *v1.Box, cmd *v1.Delegate) (*entity.Next, error) {
		if cmd.GetBox() == "" {
			return saga.Reply(b, entity.Wait(0, ended)), nil
		}
		return entity.All([]entity.Request[proto.Message]{
			collect.Request(cmd.GetBox(), &v1.Collect{WaitMs: 1, DeadlineMs: hourMs}).OwnUndos().Any(),
			processor.Request(c.ID(), &v1.Charge{N: 2}).Key("charge-2-" + c.ID()).Harmless().Any(),
			vendor.Request("quote", &v1.Charge{N: 105}).Harmless().Timeout(time.Second).GiveUp().Any(),
			sum.Request("priced", &v1.Sum{}).Any(),
		}, joined).Otherwise(sorted), nil
	})
	joined.Handle(func(_ *entity.Context, b *v1.Box, _ []proto.Message) (*entity.Next, error) {
		return saga.Finish(b), nil
	})
	sorted.Handle(func(c *entity.Context, b *v1.Box, _ *entity.Rejection) (*entity.Next, error) {
		for _, r := range saga.Results(c) {
			switch reply := r.Reply.(type) {
			case *v1.Box:
				b.Notes = append(b.Notes, reply.GetLabel())
			case *v1.Total:
				b.Notes = append(b.Notes, fmt.Sprint("sum ", reply.GetSum()))
			default:
				b.Notes = append(b.Notes, r.Refusal.Reason+" "+string(r.Body))
			}
		}
		cancel := label.Request(c.ID(), &v1.Label{Label: "cancelled"})
		return vendor.Request("order", &v1.Charge{N: 105}).UndoAnyway(cancel).Then(ended).Deadline(time.Second), nil
	})
	ended.Handle(func(_ *entity.Context, b *v1.Box, _ *v1.Receipt) (*entity.Next, error) { return saga.Finish(b), nil })
	saga.OnAbandoned(func(_ *entity.Context, b *v1.Box, why *entity.Rejection) error {
		b.Label = why.Reason
		return nil
	})
}

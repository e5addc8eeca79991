package sim_test

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"writ/actors/entity"
	"writ/base/model"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	writv1 "writ/proto/writ/v1"
	"writ/test/check"
)

const (
	deskKind  = "desk"
	clerkKind = "clerk"
	desks     = 2
	callers   = 2 // clients of desks
	asks      = 4 // commands of each
)

type words = wrapperspb.StringValue

// inquiry is the command of a desk, which asks a clerk and defers its reply for a time.
type inquiry struct {
	key, clerk    string
	within, delay time.Duration
}

func (q inquiry) message() *words {
	return wrapperspb.String(fmt.Sprint(q.key, " ", q.clerk, " ", int64(q.within), " ", int64(q.delay)))
}

func inquiryOf(m *words) (q inquiry, err error) {
	_, err = fmt.Sscan(m.GetValue(), &q.key, &q.clerk, &q.within, &q.delay)
	return q, err
}

// deskDefinitions: a clerk answers after a delay, which may outlast the deadline. A desk's state
// lists the steps that have taken effect.
func deskDefinitions() []entity.Definer {
	const name entity.Name[*words] = deskKind
	desk, clerk, inquire := name.Kind(), entity.NewKind[*words](clerkKind), entity.NewCommand[*words, *words](name)
	inquire.Handle(desk, func(c *entity.Context, s, m *words) (*words, error) {
		q, err := inquiryOf(m)
		if err != nil {
			return nil, err
		}
		s.Value += " began:" + q.key
		c.Emit(entity.To(clerkKind, q.clerk), m)
		return nil, c.ReplyLater(q.within)
	})
	entity.On(clerk, func(c *entity.Context, _, m *words) error {
		q, err := inquiryOf(m)
		if to := name.To(c.Source().ID); q.delay == 0 {
			c.Emit(to, m)
		} else {
			c.SetTimer(q.key, entity.Timer{After: q.delay, Event: m, To: to})
		}
		return err
	})
	entity.On(desk, func(c *entity.Context, s, m *words) error {
		p := inquire.Pending(c)
		if p == nil {
			return nil
		}
		if !proto.Equal(p.Command(), m) {
			return fmt.Errorf("the answer to %v has found %v", m, p.Command())
		}
		q, err := inquiryOf(m)
		s.Value += " completed:" + q.key
		if q.within%3 == 0 {
			p.Reject(entity.OutOfRange, "NO", "after %d bytes", len(s.GetValue()))
		} else {
			p.Reply(s)
		}
		return err
	})
	return []entity.Definer{desk, clerk}
}

// caller sends each inquiry until it has had its outcome twice, and looks the key up in between.
func (w *world) caller(c int) {
	dice := w.dice("caller %d", c)
	for i := range asks {
		q := inquiry{key: fmt.Sprintf("q%d-%d", c, i), clerk: fmt.Sprint(w.roll(dice, 4)), within: time.Millisecond + w.span(dice, 2*time.Second)}
		if w.roll(dice, 2) == 0 {
			q.delay = w.span(dice, time.Second)
		}
		id, earliest := fmt.Sprint("d", w.roll(dice, desks)), w.history.Now()+q.within
		for try, outcomes := 0, 0; outcomes < 2 && w.whole(); try++ {
			if try == tries {
				w.fail("%s is never answered", q.key)
				return
			}
			g := check.Glimpse{Key: q.key, Earliest: earliest, Call: w.history.Now()}
			g.Told, g.Answer = w.inquire(dice, fmt.Sprint(q.key, "-", try), id, q)
			g.Return = w.history.Now()
			if g.Told != 0 {
				w.note("caller: %s is told %d", q.key, g.Told)
				w.deferred.Add(g)
			}
			if g.Told >= check.Ended {
				outcomes++
			}
			pause(time.Millisecond + w.span(dice, 60*time.Millisecond))
		}
	}
}

// inquire makes one call: the command, with or without waiting, or a lookup of its key.
func (w *world) inquire(dice *rand.Rand, name, id string, q inquiry) (check.Told, check.Answer) {
	command, err := anypb.New(q.message())
	if err != nil {
		w.fail("%v", err)
	}
	ref, roll := &writv1.EntityRef{Kind: deskKind, Id: id}, w.roll(dice, 4)
	req := &nodev1.ForwardRequest{Call: &nodev1.ForwardRequest_Submit{Submit: &writv1.SubmitRequest{Entity: ref, IdempotencyKey: q.key, Command: command, NoWait: roll == 0}}}
	if roll == 1 {
		req.Call = &nodev1.ForwardRequest_Outcome{Outcome: &writv1.OutcomeRequest{Entity: ref, IdempotencyKey: q.key, CommandType: string(command.MessageName())}}
	}
	res, err := w.forward(name, refOf(deskKind, id), 1500*time.Millisecond, req)
	outcome := cmp.Or(res.GetSubmit(), res.GetOutcome().GetOutcome())
	switch e, _ := errors.AsType[*entity.Error](err); {
	case e != nil && e.Details[entity.PendingUntil] != "":
		return check.Begun, check.Answer{}
	case err != nil:
		return 0, check.Answer{}
	case res.GetOutcome().GetState() == writv1.OutcomeResponse_NEVER_SEEN:
		return check.NeverSeen, check.Answer{}
	case outcome == nil:
		return check.Undecided, check.Answer{}
	}
	answer := check.Answer{
		Version: outcome.GetVersion(), AcceptedAt: outcome.GetAcceptedAt().AsTime().UnixNano(), Replayed: outcome.GetReplayed(),
		Text: string(outcome.GetReply().GetValue()) + outcome.GetRejection().GetMessage(),
	}
	if entity.Code(outcome.GetRejection().GetCode()) == entity.FailedPrecondition {
		return check.TimedOut, answer
	}
	return check.Ended, answer
}

// completes: the key of a deferred reply is stored once, and only while the reply is pending.
func (l *ledger) completes(p *peer, index uint64, c *recordv1.Commit) {
	for _, done := range c.GetCompleted() {
		k, of := done.GetKey(), nameOf(c.GetEntity())
		key := of + " " + k.GetCommandType() + " " + string(k.GetKey())
		_, again := l.keys[key]
		if _, pending := l.timers[of+" "+model.ReplyTimer(k.GetCommandType(), string(k.GetKey()))]; again || !pending {
			p.fail("key %s is completed at index %d; stored before: %t, pending: %t", key, index, again, pending)
		}
		l.keys[key] = usedKey{ref: model.RefOf(c.GetEntity()), commandType: k.GetCommandType(), key: k.GetKey(), acceptedAt: k.GetAcceptedAt()}
		p.world.count("deferred replies " + cmp.Or(done.GetOutcome().GetReason(), "given"))
	}
}

// judgeDesks compares the steps that the desks have taken with what their callers were told.
func (w *world) judgeDesks() {
	stored := map[string]check.Steps{}
	for i := range desks {
		s := &words{}
		w.read(deskKind, fmt.Sprint("d", i), s)
		for step := range strings.FieldsSeq(s.GetValue()) {
			what, key, _ := strings.Cut(step, ":")
			steps := stored[key]
			if what == "began" {
				steps.Began++
			} else {
				steps.Completed++
			}
			stored[key] = steps
		}
	}
	if err := w.deferred.Check(stored); err != nil {
		w.fail("%v", err)
	}
}

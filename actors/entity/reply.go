package entity

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
)

// MaxReplyDelay is the longest time that [Context.ReplyLater] accepts.
const MaxReplyDelay = model.MaxReplyDelay

// These are the reasons with which Writ rejects a deferred command that has no fallback reply. Unlike other
// rejections, they do not mean that the command had no effect: the work that it began may continue.
const (
	// ReplyTimeout means that the deadline has passed.
	ReplyTimeout = model.ReplyTimeout
	// ReplyAbandoned means that the entity was deleted while the reply was still pending, or that an operator
	// has abandoned the command's saga or skipped one of its undos.
	ReplyAbandoned = model.ReplyAbandoned
)

// Unfinished reports whether a rejection's reason is [ReplyTimeout] or [ReplyAbandoned].
func Unfinished(reason string) bool { return model.Unfinished(reason) }

// PendingUntil is the name of an error detail that holds the deadline of a deferred reply, in RFC 3339
// format. An error has this detail if the command is committed and its reply is still pending.
const PendingUntil = model.PendingUntil

// ReplyLater defers the reply to the command being handled, for at most the given time. It always
// returns nil, so that a handler can end with it:
//
//	return nil, c.ReplyLater(10 * time.Second)
//
// The state, events and timers commit as usual, and the entity goes on with other messages. The
// caller and its retries wait until a later handler completes the reply, which it finds with
// [Command.Pending] or [Command.AllPending].
//
// If the deadline passes or the entity is deleted first, the command's outcome is its fallback, which is the
// reply that the handler returned together with ReplyLater. If the fallback is nil, the outcome is the
// rejection [ReplyTimeout] or [ReplyAbandoned]. To run code at the deadline, use [Command.OnDeadline].
//
// A client's command that is [AtLeastOnce] cannot be deferred, since a retry could not find it.
func (c *Context) ReplyLater(within time.Duration) error {
	c.run().AddReply(model.ReplyChange{Within: within})
	return nil
}

// Pending is a command whose reply was deferred by [Context.ReplyLater]. It is valid until the handler that
// obtained it returns. Call [Pending.Reply] or [Pending.Reject] to give the command its outcome. Only the
// first such call counts, and the outcome commits with the handler's other changes, or not at all. The
// methods of a nil Pending do nothing.
type Pending[C, R proto.Message] struct {
	c       *Context
	name    string
	command C
}

// Pending returns the deferred command that caused the message being handled, directly or through any chain
// of events, sink answers and non-repeating timers. It returns nil if this entity has no such command of this
// type, or if the command's reply is no longer pending.
func (Command[S, C, R]) Pending(c *Context) *Pending[C, R] {
	if list := pending[C, R](c, false); len(list) > 0 {
		return list[0]
	}
	return nil
}

// AllPending returns the entity's deferred commands of this type, oldest first. Use it when the result does
// not arrive through the command's own events, for example when it comes in a webhook.
func (Command[S, C, R]) AllPending(c *Context) []*Pending[C, R] { return pending[C, R](c, true) }

// OnDeadline defines the handler that runs when a deferred reply of the command reaches its deadline. Call it
// after [Command.Handle]. The handler can change the state, emit events and complete the reply, all in one commit.
// If it leaves the reply pending, the outcome is the fallback or [ReplyTimeout], as it is without a handler.
//
// The handler does not run if the reply is completed in time, or if the entity is deleted first. If the
// handler returns an error, the reply stays pending. The deadline is a timer, so it is then retried and
// eventually parked like any other timer that fails.
func (d Command[S, C, R]) OnDeadline(k *Kind[S], fn func(*Context, S, *Pending[C, R]) error) {
	var zero C
	d.belongs(k, zero)
	k.def.AddDeadline(proto.MessageName(zero), fn == nil, func(r *model.Run, s, _ proto.Message) (proto.Message, error) {
		c := (*Context)(r)
		return nil, fn(c, s.(S), d.Pending(c))
	})
}

func pending[C, R proto.Message](c *Context, all bool) (list []*Pending[C, R]) {
	stored := c.run().StoredReplies()
	if stored == nil {
		return nil
	}
	found, err := stored.Find(all)
	if err != nil {
		c.fail(err)
	}
	var zero C
	for _, r := range found {
		if r.Type != string(proto.MessageName(zero)) || c.completed(r.Name) {
			continue
		}
		list = append(list, &Pending[C, R]{c, r.Name, storedCommand[C](c, r.Data)})
	}
	return list
}

// storedCommand decodes a command that an earlier handler has left unfinished.
func storedCommand[C proto.Message](c *Context, data []byte) C {
	var zero C
	command := model.TypeOf(zero).New().Interface()
	if err := proto.Unmarshal(data, command); err != nil {
		c.fail(fmt.Errorf("the deferred command %s: %w", proto.MessageName(zero), err))
	}
	if path, found := model.DropReserved(command); found {
		switch known, err := c.run().Env().DropRemoved(c.Self().Kind, command); {
		case err != nil:
			c.fail(err)
		case !known: // a newer binary deferred it
			c.fail(Errorf(NotExecuted, "the deferred command %s has a field that this node does not know: %.256s (finish the deploy or the rollback on all nodes)", proto.MessageName(zero), path))
		}
	}
	fieldtype.Normalize(command)
	return command.(C)
}

// Command is the message of the deferred command.
func (p *Pending[C, R]) Command() (command C) {
	if p != nil {
		command = p.command
	}
	return command
}

// Reply completes the command with a copy of the reply.
func (p *Pending[C, R]) Reply(reply R) { p.complete(model.ReplyChange{Reply: proto.Clone(reply)}) }

// Reject completes the command with a rejection. It undoes nothing: the handler must compensate
// for whatever the command has changed so far.
func (p *Pending[C, R]) Reject(code Code, reason, format string, args ...any) {
	p.RejectWith(nil, code, reason, format, args...)
}

// RejectWith is [Pending.Reject] with details.
func (p *Pending[C, R]) RejectWith(details Details, code Code, reason, format string, args ...any) {
	p.complete(model.ReplyChange{Rejection: model.Reject(code, reason, format, args...).With(details)})
}

func (p *Pending[C, R]) complete(change model.ReplyChange) {
	if p != nil && !p.c.completed(p.name) {
		change.Name = p.name
		p.c.run().AddReply(change)
	}
}

func (c *Context) completed(name string) bool {
	return slices.ContainsFunc(c.run().Replies(), func(r model.ReplyChange) bool { return r.Name == name })
}

const (
	// ReplyPrefix is the name prefix of the timers that hold pending replies.
	ReplyPrefix = model.ReplyPrefix
	// ReplyTimerLength is the length of the name of a timer that holds a pending reply.
	ReplyTimerLength = model.ReplyTimerLength
)

// FirstOutcome is the name of a detail of [KeyReused]. It says what became of the key's first command:
// "executed", "rejected" or "unknown".
const FirstOutcome = model.FirstOutcome

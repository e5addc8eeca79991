package entity

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/entityext"
	"writ/base/fieldtype"
)

// MaxReplyDelay is the longest time that [Context.ReplyLater] accepts.
const MaxReplyDelay = 24 * time.Hour

// These are the reasons with which Writ rejects a deferred command that has no fallback reply. Unlike other
// rejections, they do not mean that the command had no effect: the work that it began may continue.
const (
	// ReplyTimeout means that the deadline has passed.
	ReplyTimeout = "REPLY_TIMEOUT"
	// ReplyAbandoned means that the entity was deleted while the reply was still pending, or that an operator
	// has abandoned the command's saga or skipped one of its undos.
	ReplyAbandoned = "REPLY_ABANDONED"
)

// Unfinished reports whether a rejection's reason is [ReplyTimeout] or [ReplyAbandoned].
func Unfinished(reason string) bool { return reason == ReplyTimeout || reason == ReplyAbandoned }

// PendingUntil is the name of an error detail that holds the deadline of a deferred reply, in RFC 3339
// format. An error has this detail if the command is committed and its reply is still pending.
const PendingUntil = "pending_until"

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
	c.writeRare().replies = append(c.Replies(), ReplyChange{Within: within})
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
	name := proto.MessageName(zero)
	if k.def.registered.Load() {
		panic(fmt.Sprintf("entity: the deadline of %s is defined after kind %q was registered: define all of a kind before NewRegistry", name, k.def.name))
	}
	d.belongs(k, zero)
	switch command := k.def.commands[name]; {
	case command == nil:
		k.def.wrong("the deadline of %s is defined without the command: call Handle before OnDeadline", name)
	case fn == nil:
		k.def.wrong("the handler of the deadline of %s is nil", name)
	case entityext.Of(command).Deadline != nil:
		k.def.wrong("the deadline of %s is defined twice", name)
	default:
		entityext.Of(command).Deadline = &Handler{Type: command.Type, call: func(c *Context, s, _ proto.Message) (proto.Message, error) {
			return nil, fn(c, s.(S), d.Pending(c))
		}}
	}
}

func pending[C, R proto.Message](c *Context, all bool) (list []*Pending[C, R]) {
	if c.stored == nil {
		return nil
	}
	found, err := c.stored.Find(all)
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
	command := messageType(zero).New().Interface()
	if err := proto.Unmarshal(data, command); err != nil {
		c.fail(fmt.Errorf("the deferred command %s: %w", proto.MessageName(zero), err))
	}
	if path, found := DropReserved(command); found {
		switch known, err := entityext.Of(c).DropRemoved(c.self.Kind, command); {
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
func (p *Pending[C, R]) Reply(reply R) { p.complete(ReplyChange{Reply: proto.Clone(reply)}) }

// Reject completes the command with a rejection. It undoes nothing: the handler must compensate
// for whatever the command has changed so far.
func (p *Pending[C, R]) Reject(code Code, reason, format string, args ...any) {
	p.RejectWith(nil, code, reason, format, args...)
}

// RejectWith is [Pending.Reject] with details.
func (p *Pending[C, R]) RejectWith(details Details, code Code, reason, format string, args ...any) {
	p.complete(ReplyChange{Rejection: (&Rejection{Code: code, Reason: reason, Message: fmt.Sprintf(format, args...)}).With(details)})
}

func (p *Pending[C, R]) complete(change ReplyChange) {
	if p != nil && !p.c.completed(p.name) {
		change.Name = p.name
		p.c.writeRare().replies = append(p.c.Replies(), change)
	}
}

func (c *Context) completed(name string) bool {
	return slices.ContainsFunc(c.Replies(), func(r ReplyChange) bool { return r.Name == name })
}

// ReplyChange describes a reply that a handler has deferred or completed.
//
// Deprecated: Only Writ's runtime uses this.
type ReplyChange struct {
	// Name identifies the pending reply that this change completes, by the name of the timer that holds it.
	// Name is empty if the change defers a reply instead.
	Name string
	// Reply is the completed reply, or the fallback reply of a deferral.
	Reply     proto.Message
	Rejection *Rejection

	// The remaining fields are set only if the change defers a reply. Within is the time until the reply's
	// deadline. Command is the deferred command, or nil if a handler of an event tried to defer a reply.
	Within  time.Duration
	Command proto.Message
	// If the command arrived wrapped in an event (see [Registry.Carry]), Carrier is that event and
	// CarriedFrom is its emitter.
	Carrier     proto.Message
	CarriedFrom Ref
}

// StoredReply is a pending reply with its encoded command.
//
// Deprecated: Only Writ's runtime uses this.
type StoredReply struct {
	Name, Type string
	Data       []byte
}

// StoredReplies gives access to the pending replies of one entity.
//
// Deprecated: Only Writ's runtime uses this.
type StoredReplies interface {
	// Find returns the pending replies, oldest first. If the parameter "all" is false, it returns only the
	// one whose command caused the current message.
	Find(all bool) ([]StoredReply, error)
}

// SetReplies sets the pending replies that the handler can find. By default there are none.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) SetReplies(stored StoredReplies) { c.stored = stored }

// Replies returns the handler's changes to replies, in order.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) Replies() []ReplyChange { return c.readRare().replies }

// deferral returns the ReplyChange by which the handler has deferred the current command's reply, or nil if
// it has not deferred it.
func (c *Context) deferral() *ReplyChange {
	if c == nil || c.rare == nil { // a query needs no context
		return nil
	}
	for i := range c.rare.replies {
		if c.rare.replies[i].Name == "" {
			return &c.rare.replies[i]
		}
	}
	return nil
}

// DeferCarried is called after [Context.Try] has run a command that arrived wrapped in the given event (see
// [Registry.Carry]). It reports whether the command deferred its reply. If so, it saves the event, so that
// [Registry.Report] can later tell the command's sender the outcome.
//
// Deprecated: Only Writ's runtime uses this.
func (c *Context) DeferCarried(event proto.Message) bool {
	d := c.deferral()
	if d != nil {
		d.Carrier, d.CarriedFrom = event, c.source
	}
	return d != nil
}

// SetReport sets the function that [Registry.Report] calls. Call it before the registry is used.
//
// Deprecated: Only Writ's runtime uses this.
func (r *Registry) SetReport(fn func(carrier proto.Message, rejection *Rejection) proto.Message) {
	r.report = fn
}

// Report builds the event that tells a command's sender the outcome of its deferred reply, if the command
// arrived wrapped in an event. carrier is that wrapping event, and rejection is nil if the command succeeded.
// Report returns nil if the sender does not need to be told.
//
// Deprecated: Only Writ's runtime uses this.
func (r *Registry) Report(carrier proto.Message, rejection *Rejection) proto.Message {
	if r.report == nil {
		return nil
	}
	return r.report(carrier, rejection)
}

const (
	// ReplyPrefix is the name prefix of the timers that hold pending replies.
	ReplyPrefix = "writ.reply/"
	// ReplyTimerLength is the length of the name of a timer that holds a pending reply.
	ReplyTimerLength = len(ReplyPrefix) + 2*replyHashBytes

	replyHashBytes = 16
)

// ReplyTimer returns the name of the timer that holds the pending reply for a key. These names are stored, so
// the hash must never change.
//
// Deprecated: Only Writ's runtime uses this.
func ReplyTimer(commandType, key string) string {
	sum := sha256.Sum256(append(append(binary.AppendUvarint(nil, uint64(len(commandType))), commandType...), key...))
	return ReplyPrefix + hex.EncodeToString(sum[:replyHashBytes])
}

// IsReplyTimer reports whether a timer holds a pending reply.
//
// Deprecated: Only Writ's runtime uses this.
func IsReplyTimer(name string) bool {
	return len(name) == ReplyTimerLength && strings.HasPrefix(name, ReplyPrefix)
}

// FirstOutcome is the name of a detail of [KeyReused]. It says what became of the key's first command:
// "executed", "rejected" or "unknown".
const FirstOutcome = "first_outcome"

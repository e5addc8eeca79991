package config

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"writ/actors/apps/remote"
	"writ/base/model"
)

// Limits bound the runtime's input and the output of handlers. Sizes are in
// bytes.
type Limits struct {
	// Command, State, Event and Reply limit the encoded size of a single command, state, event and reply.
	Command int
	State   int
	Event   int
	Reply   int
	// DecodedCommand limits the estimated memory of a new command or query that is far larger once it is decoded.
	DecodedCommand int
	// Rows is the maximum number of events that one command or event may emit.
	Rows int
	// Timers is the number of timers that one message may set, move or cancel.
	Timers int
	// Entries is the maximum number of table entries that one message may put or delete. DroppedEntries is
	// the maximum number of a deleted entity's entries that are removed in one step. While more are left, a
	// message that writes to the entity's tables waits. The size of each entry is limited by Limits.State.
	Entries        int
	DroppedEntries int
	// Record bounds the whole commit record.
	Record int
	// Name limits the length of a tenant and of an id. Key limits the length of an idempotency key.
	Name int
	Key  int
	// Text bounds a rejection's message and a park reason; longer ones are
	// truncated.
	Text int
	// Hops limits the length of a chain in which each event's handler emits the next event. An event beyond
	// the limit is refused, and its lane is parked.
	Hops int
	// Outbox limits an entity's unacknowledged outbox events. Above this number, the entity's commands are
	// refused, but incoming events are still handled.
	Outbox int
	// ShardCalls and ShardBytes bound the work in progress in one shard; calls
	// and deliveries are counted separately. EntityCalls and EntityBytes do the
	// same for one entity, so that a stuck handler cannot use up the shard's
	// capacity.
	ShardCalls  int
	ShardBytes  int64
	EntityCalls int
	EntityBytes int64
	// Activations has no effect, because ActivationBytes has replaced it.
	Activations int
	// ActivationBytes bounds the memory of a shard's idle entities. Above it, the least recently used ones are
	// deactivated, except those with work in progress or events in transit.
	ActivationBytes int64
	// Waits limits how many reads in one shard may be waiting for their entity to reach a version. These
	// reads are counted apart from other calls, so that they never cause a command to be refused.
	Waits int
	// PendingReplies is the number of deferred replies that one entity may have. ReplyWaits is the
	// number of calls that wait for such replies on one node; further callers are told to retry.
	PendingReplies int
	ReplyWaits     int
	// Proposals and ProposalBytes bound the records that wait to be committed
	// by a shard's leader. Above either limit, new work is refused.
	Proposals     int
	ProposalBytes int
}

// DefaultLimits returns limits that suit a node whose network messages may be up to 16 MiB in size.
func DefaultLimits() Limits {
	return Limits{
		Command:         4 << 20,
		State:           4 << 20,
		Event:           4 << 20,
		Reply:           4 << 20,
		DecodedCommand:  64 << 20,
		Rows:            1_000,
		Timers:          1_000,
		Entries:         10_000,
		DroppedEntries:  250_000,
		Record:          12 << 20,
		Name:            255,
		Key:             255,
		Text:            2 << 10,
		Hops:            64,
		Outbox:          100_000,
		ShardCalls:      16_384,
		ShardBytes:      64 << 20,
		EntityCalls:     2_048,
		EntityBytes:     16 << 20,
		Activations:     16_384,
		ActivationBytes: 64 << 20,
		Waits:           1_024,
		PendingReplies:  1_000,
		ReplyWaits:      2_048,
		Proposals:       65_536,
		ProposalBytes:   64 << 20,
	}
}

// Validate checks the limits against each other.
func (l Limits) Validate() error {
	var errs []error
	for _, v := range []struct {
		field string
		value int64
	}{
		{"Command", int64(l.Command)},
		{"State", int64(l.State)},
		{"Event", int64(l.Event)},
		{"Reply", int64(l.Reply)},
		{"DecodedCommand", int64(l.DecodedCommand)},
		{"Rows", int64(l.Rows)},
		{"Timers", int64(l.Timers)},
		{"Entries", int64(l.Entries)},
		{"DroppedEntries", int64(l.DroppedEntries)},
		{"Record", int64(l.Record)},
		{"Name", int64(l.Name)},
		{"Key", int64(l.Key)},
		{"Text", int64(l.Text)},
		{"Hops", int64(l.Hops)},
		{"Outbox", int64(l.Outbox)},
		{"ShardCalls", int64(l.ShardCalls)},
		{"ShardBytes", l.ShardBytes},
		{"EntityCalls", int64(l.EntityCalls)},
		{"EntityBytes", l.EntityBytes},
		{"Activations", int64(l.Activations)},
		{"ActivationBytes", l.ActivationBytes},
		{"Waits", int64(l.Waits)},
		{"PendingReplies", int64(l.PendingReplies)},
		{"ReplyWaits", int64(l.ReplyWaits)},
		{"Proposals", int64(l.Proposals)},
		{"ProposalBytes", int64(l.ProposalBytes)},
	} {
		errs = append(errs, model.CheckLimit(LimitName(v.field), v.value))
	}
	if largest := l.State + max(l.Event, l.Reply); l.Record < largest {
		errs = append(errs,
			fmt.Errorf("limit entities.Record (%d) is below an entities.State with an entities.Event or entities.Reply (%d)", l.Record, largest))
	}
	if l.ShardBytes < int64(l.Command) {
		errs = append(errs,
			fmt.Errorf("limit entities.ShardBytes (%d) is below limit entities.Command (%d)", l.ShardBytes, l.Command))
	}
	if l.EntityCalls > l.ShardCalls {
		errs = append(errs, fmt.Errorf("limit entities.EntityCalls (%d) is above limit entities.ShardCalls (%d)",
			l.EntityCalls, l.ShardCalls))
	}
	// The store builds a database key from several names and an idempotency key, and it must fit in 32 KiB.
	if l.Name > 4096 || l.Key > 4096 {
		errs = append(errs, errors.New("limits entities.Name and entities.Key must be at most 4096"))
	}
	return errors.Join(errs...)
}

// OfResults returns the limits that apply to the results of workers.
func (l Limits) OfResults() remote.Limits {
	return remote.Limits{State: l.State, Reply: l.Reply, Event: l.Event, Rows: l.Rows, Timers: l.Timers, Entries: l.Entries, Record: l.Record}
}

// LimitName returns the name under which docs/reference/limits.md lists a field of Limits.
func LimitName(field string) string { return "entities." + field }

// TooLarge returns the error for something that exceeds a size limit. The second argument names the field of
// Limits that holds this limit.
func TooLarge(what, field string, size, limit int) *model.Error {
	return model.OverLimit(what, LimitName(field), size, limit)
}

// ValidRef reports whether an entity with this name can exist.
func (l Limits) ValidRef(ref model.Ref) bool {
	return ValidName(ref.Tenant, l.Name) && ValidName(ref.Kind, MaxKindName) && ValidName(ref.ID, l.Name)
}

// ValidName reports whether s is valid UTF-8 of 1 to limit bytes.
func ValidName(s string, limit int) bool { return s != "" && len(s) <= limit && utf8.ValidString(s) }

// MaxKindName limits the length of a kind's name. A valid name need not belong to a defined kind: an event
// may be addressed to an undefined kind, and its lane is then parked.
const MaxKindName = 64

// JournalEntry returns the size limit of a journal entry. It is well below the limits for a table entry and
// for an event, because a journal entry is stored in the first and sent in the second, with added fields.
func (l Limits) JournalEntry() int { return min(l.State, l.Event) / 4 }

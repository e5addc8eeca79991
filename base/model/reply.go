package model

import (
	"time"

	"google.golang.org/protobuf/proto"
)

// MaxReplyDelay is the longest time for which a reply can be deferred.
const MaxReplyDelay = 24 * time.Hour

// ReplyChange describes a reply that a handler has deferred or completed.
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
type StoredReply struct {
	Name, Type string
	Data       []byte
}

// StoredReplies gives access to the pending replies of one entity.
type StoredReplies interface {
	// Find returns the pending replies, oldest first. If the parameter "all" is false, it returns only the
	// one whose command caused the current message.
	Find(all bool) ([]StoredReply, error)
}

// SetReplies sets the pending replies that the handler can find. By default there are none.
func (r *Run) SetReplies(stored StoredReplies) { r.stored = stored }

// StoredReplies returns the entity's deferred replies that are still pending, or nil if there are none.
func (r *Run) StoredReplies() StoredReplies { return r.stored }

// AddReply defers or completes a reply.
func (r *Run) AddReply(change ReplyChange) { r.writeRare().replies = append(r.Replies(), change) }

// Replies returns the handler's changes to replies, in order.
func (r *Run) Replies() []ReplyChange { return r.readRare().replies }

// deferral returns the ReplyChange by which the handler has deferred the current command's reply, or nil if
// it has not deferred it.
func (r *Run) deferral() *ReplyChange {
	if r.rare == nil {
		return nil
	}
	for i := range r.rare.replies {
		if r.rare.replies[i].Name == "" {
			return &r.rare.replies[i]
		}
	}
	return nil
}

// DeferCarried is called after [Run.Try] has run a command that arrived wrapped in the given event (see
// [Registry.Carry]). It reports whether the command deferred its reply. If so, it saves the event, so that
// [Registry.Report] can later tell the command's sender the outcome.
func (r *Run) DeferCarried(event proto.Message) bool {
	d := r.deferral()
	if d != nil {
		d.Carrier, d.CarriedFrom = event, r.source
	}
	return d != nil
}

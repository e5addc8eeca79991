package record

import (
	"strings"

	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
)

// This file says what a stored timer is for, and what follows from that.
//
// Everything that an entity keeps until some time is stored as a timer, so that one kind of record and of index serves
// all of it. Code that treats the roles differently asks [RoleOf] or [TimerRole.Rules]. A switch on a [TimerRole] has
// no default, so the linter finds it when a role is added.

// TimerRole is the purpose of a stored timer.
type TimerRole uint8

const (
	// OrdinaryTimer is a timer that a handler has set.
	OrdinaryTimer TimerRole = iota
	// Schedule is a timer that a kind declares.
	Schedule
	// PendingReply holds a deferred reply, and is due at its deadline.
	PendingReply
	// PostponedRequest sends a request again that its destination has answered with NotYet.
	PostponedRequest
	// OpenSaga holds a saga, and is due when that has something to do.
	OpenSaga
	// EndedSaga holds the timeline of a saga, and is due when that is removed.
	EndedSaga
	// KeyClaim says which saga has used the key of a call, and is due when the receiver has forgotten that key.
	KeyClaim
)

// TimerRoles is the number of roles.
const TimerRoles = int(KeyClaim) + 1

// RoleOf returns a timer's role. If the timer is nil, it returns the role for which the name is reserved. The timer's
// fields take precedence, because a handler may have used the name before it was reserved.
func RoleOf(name string, timer *recordv1.Timer) TimerRole {
	switch saga := timer.GetSaga(); {
	case saga != nil && saga.GetState() <= recordv1.Saga_UNDOING:
		return OpenSaga
	case saga != nil:
		return EndedSaga
	case timer.GetReply() != nil:
		return PendingReply
	case timer.GetRequest() != nil:
		return PostponedRequest
	case timer.GetClaim() != nil:
		return KeyClaim
	case strings.HasPrefix(name, model.SchedulePrefix):
		return Schedule
	case timer != nil:
		return OrdinaryTimer
	case model.IsReplyTimer(name):
		return PendingReply
	}
	switch name[:max(0, len(name)-model.SagaIDLength)] {
	case model.OpenSagaPrefix:
		return OpenSaga
	case model.EndedSagaPrefix:
		return EndedSaga
	case model.ClaimPrefix:
		return KeyClaim
	}
	if version, ok := strings.CutPrefix(name, model.RequestPrefix); ok && version != "" && strings.Trim(version, "0123456789") == "" {
		return PostponedRequest
	}
	return OrdinaryTimer
}

// Finished reports whether a timer only keeps a fact until it is due.
func (r TimerRole) Finished() bool { return r == EndedSaga || r == KeyClaim }

// HoldsWork is the opposite of Finished.
func (r TimerRole) HoldsWork() bool { return !r.Finished() }

// Urgent reports whether a saga or a caller waits for the timer, so that it must not wait behind a backlog.
func (r TimerRole) Urgent() bool { return r == OpenSaga || r == PendingReply || r == PostponedRequest }

// TimerRules says what a role allows.
type TimerRules struct {
	// Holds describes the role in messages.
	Holds string
	// Listed means that a list of timers shows the timer even if it has no problem.
	Listed bool
	// Cancellable and Fireable say what an operator may do. Instead is the advice if that is refused.
	Cancellable, Fireable bool
	Instead               string
	OnDeletion            TimerFate
}

// TimerFate says what the deletion of an entity does to a timer.
type TimerFate uint8

const (
	// Cancelled means that the timer is removed with its entity.
	Cancelled TimerFate = iota
	// Completed means that the deletion's own commit ends the timer's work.
	Completed
	// Blocks means that the entity cannot be deleted.
	Blocks
	// Survives means that the timer stays.
	Survives
)

// Rules returns what the role allows.
func (r TimerRole) Rules() TimerRules {
	switch r {
	case OrdinaryTimer:
	case Schedule:
		return TimerRules{
			Holds: "a schedule", Listed: true, Fireable: true, OnDeletion: Survives,
			Instead: "to stop it, remove its declaration and deploy",
		}
	case PendingReply:
		return TimerRules{
			Holds: "a pending reply", Listed: true, Fireable: true, OnDeletion: Completed,
			Instead: `a retry would execute its command again, so end the reply with "writ timers fire"`,
		}
	case PostponedRequest:
		return TimerRules{Holds: "a postponed request", Listed: true, Cancellable: true, Fireable: true}
	case OpenSaga:
		return TimerRules{Holds: "an open saga", OnDeletion: Blocks, Instead: `change it with "writ sagas"`}
	case EndedSaga:
		return TimerRules{Holds: "an ended saga", Cancellable: true, Fireable: true}
	case KeyClaim:
		return TimerRules{Holds: "the claim to a call's key", OnDeletion: Survives, Instead: "it ends by itself after the sink's key_window"}
	}
	return TimerRules{Holds: "a handler's message", Listed: true, Cancellable: true, Fireable: true}
}

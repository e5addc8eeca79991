package actors

import (
	"time"

	"writ/actors/entity"
)

// Messages to a shard actor, beside *call and the actor system's own.
type (
	// lead delivers a new Leadership; leadershipEnded reports that it was lost.
	lead            struct{ leadership Leadership }
	leadershipEnded struct{ leadership Leadership }

	// loaded: an activation that the shard actor started by itself has read its state.
	loaded struct{ entry *entry }
	// broken: an activation takes no more work. The shard actor holds new work back and
	// answers with retire.
	broken struct{ entry *entry }
	// busy: the answer to a retire that came while there is something to do.
	busy struct{ entry *entry }
	// bounced returns work that a stopping activation has not started.
	bounced struct {
		entry *entry
		call  *call
	}
	// finished: nothing is in flight any more, the shard actor may stop the activation.
	finished struct {
		entry *entry
		// idle: it has ended because it was not used.
		idle bool
		// rows: events wait in active lanes, so start it again.
		rows bool
		// failed: what it needs could not be read; start it again, but not at once.
		failed bool
	}

	// page brings sources with rows, found in the store.
	page struct {
		leadership Leadership
		refs       []entity.Ref
		err        error
	}
	// expired is the commit result of an Expire record.
	expired struct{ leadership Leadership }

	tick          struct{ now time.Time }
	routesChanged struct{}
	shutdown      struct{}
)

// Messages from a shard actor to an activation, beside *call. After retire and revoke
// the shard actor sends no more work, unless the activation answers busy.
type (
	// retire: end if idle. withEvents: also if events are still to be sent.
	retire struct{ withEvents bool }
	// revoke: leadership was lost. now: do not wait for records in flight.
	revoke struct{ now bool }
)

// Messages from an activation to its relay, beside a *recordv1.Commit whose rows are
// committed and a *laneChange, which comes back with its commit result.
type (
	// waitingLanes are the destinations of rows that an activation has found at its start.
	waitingLanes []entity.Ref
	// endRelay: begin nothing new, and end. now: without waiting for records in flight.
	endRelay struct{ now bool }
)

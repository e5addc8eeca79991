package actors

import (
	"time"

	"writ/actors/internal/admission"
	"writ/actors/internal/relay"
	"writ/actors/internal/timerqueue"
)

// Messages to a shard actor, in addition to calls and the actor system's own messages.
type (
	// The message "lead" tells the shard actor that this node has become the shard's leader. The message
	// leadershipEnded tells it that this leadership is over.
	lead            struct{ leadership Leadership }
	leadershipEnded struct{ leadership Leadership }

	// These messages correspond to the methods of activation.Supervisor.
	broken  struct{ entry *entry }
	busy    struct{ entry *entry }
	bounced struct {
		entry *entry
		call  *admission.Call
	}
	finished struct{ entry *entry }

	// resumable carries lanes with undelivered events that the backlog of a term has read from the store.
	resumable struct {
		leadership Leadership
		page       relay.Page
	}

	tick     struct{ now time.Time }
	shutdown struct{}
)

func (e *entry) tell(message any) { e.owner.rt.system.Send(e.owner.shard.shardActor, message) }

// Broken implements activation.Supervisor.
func (e *entry) Broken() { e.tell(&broken{e}) }

// Busy implements activation.Supervisor.
func (e *entry) Busy() { e.tell(&busy{e}) }

// Bounce implements activation.Supervisor.
func (e *entry) Bounce(c *admission.Call) { e.tell(&bounced{e, c}) }

// TimerSet implements activation.Supervisor.
func (e *entry) TimerSet(leadership Leadership, next timerqueue.Earliest) {
	e.tell(timerqueue.TimerSet(leadership, e.ref, next))
}

// Finished implements activation.Supervisor.
func (e *entry) Finished() { e.tell(&finished{e}) }

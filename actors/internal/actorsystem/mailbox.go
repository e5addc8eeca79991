package actorsystem

import (
	"runtime"
	"sync"

	"github.com/asynkron/protoactor-go/actor"

	"writ/actors/internal/small"
)

// throughput is the number of messages after which a mailbox lets other goroutines run.
const throughput = 300

// mailbox is an unbounded actor.Mailbox that needs one allocation to create, and usually none per message.
// protoactor's own mailbox needs five to create, plus two per message, which is a lot for an actor that lives
// for one command. System messages overtake user messages.
type mailbox struct {
	dispatcher *dispatcher
	invoker    actor.MessageInvoker

	mu           sync.Mutex
	system, user small.Queue[any]
	scheduled    bool // set while the mailbox is queued in the dispatcher or running
	suspended    bool // set after a failure; user messages wait until the supervisor has dealt with it
}

// RegisterHandlers implements actor.Mailbox.
func (m *mailbox) RegisterHandlers(invoker actor.MessageInvoker, _ actor.Dispatcher) {
	m.invoker = invoker
}

// Start implements actor.Mailbox.
func (m *mailbox) Start() {}

// PostUserMessage implements actor.Mailbox.
func (m *mailbox) PostUserMessage(message any) { m.post(&m.user, message) }

// PostSystemMessage implements actor.Mailbox.
func (m *mailbox) PostSystemMessage(message any) { m.post(&m.system, message) }

// UserMessageCount implements actor.Mailbox.
func (m *mailbox) UserMessageCount() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.user.Len()
}

func (m *mailbox) post(to *small.Queue[any], message any) {
	m.mu.Lock()
	to.Push(message)
	idle := !m.scheduled
	m.scheduled = true
	m.mu.Unlock()
	if idle {
		m.dispatcher.schedule(m)
	}
}

// run delivers messages until none is left.
func (m *mailbox) run() {
	for n := 1; ; n++ {
		message, system := m.next()
		if message == nil {
			return
		}
		m.deliver(message, system)
		if n%throughput == 0 {
			runtime.Gosched()
		}
	}
}

// next returns the next message to deliver. If there is none, it returns nil, and marks the mailbox as no
// longer running, so that a new message schedules it again.
func (m *mailbox) next() (message any, system bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for m.system.Len() > 0 {
		switch message := m.system.Pop(); message.(type) {
		case *actor.SuspendMailbox:
			m.suspended = true
		case *actor.ResumeMailbox:
			m.suspended = false
		default:
			return message, true
		}
	}
	if m.suspended || m.user.Len() == 0 {
		m.scheduled = false
		return nil, false
	}
	return m.user.Pop(), false
}

func (m *mailbox) deliver(message any, system bool) {
	defer func() {
		if reason := recover(); reason != nil {
			m.invoker.EscalateFailure(reason, message)
		}
	}()
	if system {
		m.invoker.InvokeSystemMessage(message)
	} else {
		m.invoker.InvokeUserMessage(message)
	}
}

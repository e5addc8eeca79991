package remote

import (
	"time"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/workerproto"
)

// task is one entity's request to a worker.
type task struct {
	call *workerproto.FunctionCall // set if the task stands for a call of a sink function

	kind   *Kind
	ref    model.Ref
	now    time.Time
	exists bool
	state  []byte
	pages  []page
	steps  []step
	// These fields hold deferred replies that the entity has yet to give. They are sent to the worker with the
	// task's first message. The field allPending has all such replies, and "pending" has only the reply to the
	// command that led to that message. A nil field is not sent.
	pending, allPending []model.StoredReply
	// sagas holds what the handler of the first message has asked about.
	sagas []workerproto.SagaState
	// extraBytes is the size of the table entries and pending replies that are sent with the task.
	extraBytes int
	// pendingBytes is the part of it that the replies and the names of sagas have.
	pendingBytes int
	// misses counts the round trips in which the worker has asked for table entries.
	misses int
	// suspect is set if the task's first message may have crashed a worker: an earlier worker was lost before
	// it answered that message. See [suspects].
	suspect bool
	// killedAt is when a worker last died while it ran that message. It is zero if none has.
	killedAt time.Time
	// function is set if the task only stands for the call of a sink function, in the choice of a worker.
	function bool
	// awaited is nil for a client's message. See model.Urgency.
	awaited   <-chan struct{}
	deadline  time.Time
	seniority fair.Seniority
	// failedOn holds the connections on which the first message has failed, the latest last.
	failedOn []uint64
	// These are set once a worker has been chosen.
	rotation *rotation
	worker   *conn

	// The worker's connection owns the following fields from the time that Pool.run queues the task until the
	// connection sends on the channel "done".
	queued     time.Time
	offered    int           // the number of steps that were sent
	started    time.Time     // when the worker has announced the task; zero if it has not
	retryAfter time.Duration // may be set with errOverloaded
	frame      *received
	results    []workerproto.Result
	done       chan error
}

// step is one message of a task.
type step struct {
	role        Role
	name        string
	data        []byte
	caller      model.Caller
	source      model.Ref
	due         time.Time
	undo        bool
	answer      *sinkAnswer
	saga        *model.StepInput
	traceparent string
}

// stepOverhead estimates the bytes that each message or table entry of a task adds to a frame's header.
const stepOverhead = 128

func (t *task) size() int {
	n := len(t.state) + t.extraBytes
	for i := range t.steps {
		n += len(t.steps[i].data) + stepOverhead
		if in := t.steps[i].saga; in != nil {
			for _, m := range in.Messages {
				n += len(m.GetData()) + stepOverhead
			}
		}
	}
	return n
}

// owner returns whose share of Config.MaxBytes the task uses. An app's background work has a share apart from its
// clients', in which the kinds count separately.
func (t *task) owner() fair.Owner {
	if t.awaited == nil {
		return fair.Owner{Tenant: t.ref.Tenant, Kind: t.kind.App}
	}
	return fair.Owner{Tenant: t.ref.Tenant, Kind: t.kind.App + " background", ID: t.ref.Kind}
}

// encode returns the task in its wire form, and adds its payloads to the given frame.
func (t *task) encode(f *workerproto.Frame) workerproto.Task {
	out := workerproto.Task{
		Tenant: t.ref.Tenant, Kind: t.ref.Kind, ID: t.ref.ID, Time: t.now.UnixMicro(), Exists: t.exists, State: f.Add(t.state),
		Steps: make([]workerproto.Step, t.offered), Deadlines: len(t.kind.Sinks)+len(t.kind.Requests) > 0,
		SagaTrees: len(t.kind.Sagas) > 0,
	}
	for _, p := range t.pages {
		out.Pages = append(out.Pages, p.encode(f))
	}
	for i, s := range t.steps[:t.offered] {
		out.Steps[i] = workerproto.Step{
			Handler: s.role, Message: f.AddMessage(s.name, s.data), Saga: encodeSagaInput(f, s.saga), Undo: s.undo,
			Caller:    workerproto.Caller{Client: s.caller.Client, Source: s.caller.Source, Timer: s.caller.Timer, Job: s.caller.Job},
			Requester: workerproto.Address(s.caller.Entity),
			Source:    workerproto.Address{Kind: s.source.Kind, ID: s.source.ID}, Answer: s.answer.encode(f), Traceparent: s.traceparent,
		}
		if !s.due.IsZero() {
			out.Steps[i].Due = s.due.UnixMicro()
		}
	}
	out.Steps[0].Pending, out.Steps[0].AllPending = encodePending(f, t.pending), encodePending(f, t.allPending)
	out.Steps[0].Sagas = t.sagas
	return out
}

func encodePending(f *workerproto.Frame, replies []model.StoredReply) []workerproto.Pending {
	if replies == nil {
		return nil
	}
	out := make([]workerproto.Pending, len(replies))
	for i, r := range replies {
		out[i] = workerproto.Pending{Name: r.Name, Command: f.AddMessage(r.Type, r.Data)}
	}
	return out
}

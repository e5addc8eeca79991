package remote

import (
	"time"

	"google.golang.org/protobuf/proto"

	"writ/base/model"
	"writ/base/workerproto"
)

const (
	// chainBytes limits the size of a task (a request to a worker) that contains several messages. Each added
	// message counts as its own size plus the size of the entity's state, because its result may contain a
	// new state.
	chainBytes = 256 << 10
	// maxKeptFrame is the size of the largest worker response that is kept for its results, which were
	// computed in advance for queued messages (see chain). From a larger response, only the first result is
	// used.
	maxKeptFrame = 1 << 20
	// chainTime is how long a result that a worker has computed in advance stays usable. The limit is short
	// because the result is committed with the timestamp that the worker was given, not with the current
	// time.
	chainTime = time.Second
)

// chain holds results that a worker has computed in advance. When the node sends a message to a worker, it
// adds the messages that are queued behind it for the same entity, and keeps their results in a chain.
// Without chains, an entity would handle only one message per round trip.
//
// Each queued message still passes through deduplication and the limits when its turn comes. Its prepared
// result is used only if the entity still has the state that the result was computed from. An outdated result
// therefore only wastes the worker's time.
type chain struct {
	kind     *Kind
	now      time.Time
	frame    *received
	messages []model.Upcoming
	results  []workerproto.Result
	// base identifies the entity state from which results[0] was computed (see encoded.revision).
	base uint64
	// limit is the number of queued messages that may be added to the entity's next request to a worker. It
	// is reduced if the worker did not handle all messages of the last request, or if the results were too
	// large to keep.
	limit int
}

// newChain returns a chain with all results of the task t except the first, which the caller uses at once.
// The last two arguments identify states of the entity (see encoded.revision). One is the state before the
// task's first message, and the other is the state that this message produces if it succeeds.
func newChain(t *task, upcoming []model.Upcoming, before, after uint64) *chain {
	c := &chain{kind: t.kind, now: t.now, frame: t.frame, messages: upcoming, results: t.results, base: before, limit: workerproto.MaxSteps - 1}
	if len(t.results) < t.offered {
		c.limit = len(t.results)
	}
	if len(t.frame.Data) > maxKeptFrame {
		c.results, c.limit = c.results[:1], len(c.results)/2
	}
	c.advance(after)
	return c
}

// Left implements model.Results.
func (c *chain) Left() int { return len(c.results) }

// advance drops the chain's first result, after it has been used. A successful result changes the entity's
// state, so in that case advance sets c.base to the argument, which identifies the new state (see
// encoded.revision).
func (c *chain) advance(revision uint64) {
	if c.results[0].Succeeded() {
		c.base = revision
	}
	if c.results[0].EndsTask() || len(c.results) == 1 {
		c.results, c.messages, c.frame = nil, nil, nil
	} else {
		c.results = c.results[1:]
	}
}

// takePrepared returns the result that a worker has computed in advance for the current message, and removes
// it from the entity's chain. It also returns a new revision, the number that identifies the resulting state.
//
// If there is no usable result, it returns nil, and the caller must ask the worker. The last return value is
// then the maximum number of queued messages that the caller may add to that request.
func (h *call) takePrepared(ahead model.Lookahead) (result *workerproto.Result, revision uint64, limit int) {
	if ahead == nil {
		return nil, 0, 0
	}
	c, _ := (*ahead.Prepared()).(*chain)
	if c == nil {
		return nil, 0, workerproto.MaxSteps - 1
	}
	if age := h.c.Time().Sub(c.now); len(c.results) == 0 || c.results[0].Need != nil || c.kind != h.kind ||
		c.base != h.state.revision || age < 0 || age > chainTime || !h.is(c.messages[0]) {
		*ahead.Prepared() = nil
		return nil, 0, c.limit
	}
	result, revision, h.frame, c.messages = &c.results[0], revisions.Add(1), c.frame, c.messages[1:]
	c.advance(revision)
	h.c.SetTime(c.now)
	return result, revision, 0
}

// is reports whether a worker would compute the same result for the given queued message as for the message
// being handled. Both must have the same content, the same sender and the same role (command or event).
func (h *call) is(u model.Upcoming) bool {
	s := upcomingStep(h.c.Self().Tenant, u)
	return s.role == h.role && s.caller == h.c.Caller() && s.source == h.c.Source() && h.c.Due().IsZero() && !h.skipsValidation() &&
		s.undo == h.isUndo() &&
		(u.Message == h.message || proto.Equal(u.Message, h.message))
}

func upcomingStep(tenant string, u model.Upcoming) step {
	if u.Requested {
		return step{role: Command, caller: model.Caller{Entity: model.To(u.EmitterKind, u.EmitterID)}, undo: u.Undo, traceparent: u.Traceparent}
	}
	if u.EmitterKind != "" {
		return step{role: Event, source: model.Ref{Tenant: tenant, Kind: u.EmitterKind, ID: u.EmitterID}, traceparent: u.Traceparent}
	}
	return step{role: Command, caller: model.Caller{Client: u.Client, Source: u.Source}, traceparent: u.Traceparent}
}

// extend adds at most limit waiting messages to a task, and returns them.
func (h *call) extend(t *task, ahead model.Lookahead, limit int) []model.Upcoming {
	limit = min(limit, chainBytes/(len(t.state)+1))
	if limit == 0 {
		return nil
	}
	upcoming, size := ahead.Upcoming(limit), 0
	for i, u := range upcoming {
		s := upcomingStep(t.ref.Tenant, u)
		data, err := bytesOf(u.Message)
		s.name, s.data, size = string(proto.MessageName(u.Message)), data, size+len(data)+len(t.state)
		if _, suspect := h.pool.suspects.find(t, &s); suspect || err != nil || size > chainBytes || h.pool.retries.find(t.ref, &s) != nil {
			return upcoming[:i]
		}
		t.steps = append(t.steps, s)
	}
	return upcoming
}

// Package connectors defines the interface between a sink and the external system that it
// sends to. Each subpackage implements it for one system, and package all lists them.
//
// A connector makes one attempt and reports its outcome. The sink is responsible for retries,
// rate limits, the ledger of calls and parking.
package connectors

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// Open creates a connector from its settings, a JSON object, or returns an
// error that says what to fix. It neither connects nor reads a secret, so it
// also serves to check a definition.
type Open func(settings []byte, secrets Secrets) (Connector, error)

// Connector sends events to one external system. Many lanes use it at once.
type Connector interface {
	// Promise describes how the sink must retry calls and what prevents duplicates at the receiver. The
	// result depends only on the connector's settings.
	Promise() Promise
	// Send makes one attempt to send the next events of one lane, in order. It must return when ctx ends, at
	// the latest.
	//
	// Send may stop before the last event. It returns one result for each event that it has attempted, and at
	// least one. All results but the last must be Taken or Replayed. The sink passes the remaining events to
	// a later Send. If Promise.OpenMark is set, those remaining events must not have been sent.
	Send(ctx context.Context, events []Event) []Result
	// Check tests what Send needs (secrets, connection, destination and permissions) without
	// any effect on the system. Nodes also call it periodically while a sink is idle.
	Check(ctx context.Context) error
	// Close ends the connections. Send and Check must have returned.
	Close()
}

// SampleChecker is an optional interface for a Connector whose destination depends on the event. Such a
// connector needs sample events to know which destinations to check.
type SampleChecker interface {
	// CheckSamples is called instead of Check, and tests the destinations of the sample events. Each sample
	// represents one group of events that the sink expects. A sample's field is empty if its value is not
	// known in advance.
	CheckSamples(ctx context.Context, samples []Event) error
}

// Legacy is an optional interface for a Connector whose default settings changed in format 4.
type Legacy interface {
	// UseLegacyDefaults makes the connector use the default settings from before format 4. It is called
	// directly after Open if the sink's definition was stored before that format. It returns a warning for
	// each old default that is in effect.
	UseLegacyDefaults() (warnings []string)
}

// Promise describes a connector to its sink: how the external system handles an event that it receives twice,
// and which timeouts, retry limits and secrets apply.
type Promise struct {
	// OpenMark makes the sink durably record that a call is in progress before it makes the call, so that an
	// interrupted call is detected after a crash. Set it if resending is safe only within KeyWindow. If it is
	// not set, an event whose outcome is unknown is simply sent again.
	OpenMark bool
	// KeyWindow is how long the receiver remembers a call's idempotency key. A call whose outcome is unknown
	// may be repeated only for this long after its first attempt. If OpenMark is set and KeyWindow is 0, such
	// a call is never repeated.
	KeyWindow time.Duration
	// RetryFor is how long an event is tried before its lane parks, 0 for no limit.
	RetryFor time.Duration
	// Timeout is the time that one Send should be given.
	Timeout time.Duration
	// Target names the receiver for an operator. It holds no secret.
	Target string
	// Duplicates is a short phrase for operators that says what prevents duplicates at the receiver. It is
	// shown in the cluster's report on the guarantee.
	Duplicates string
	// Secrets are the names of the secrets that every node needs.
	Secrets []string
	// MaxRepeats, if not 0, is the number of times that an event of unknown outcome is sent again before its
	// lane parks. RepeatAfter is the shortest time before each of these repetitions.
	MaxRepeats  int
	RepeatAfter time.Duration
	// SendsKey is set if the connector sends Event.IdempotencyKey, for events that have one, and the receiver
	// deduplicates by that key.
	SendsKey bool
	// Tuning names the settings that change neither the request nor its receiver, such as "timeout". A call whose
	// outcome is unknown is still repeated after one of them has changed.
	Tuning []string
	// RepliesLate must be set by a connector that uses Result.Late.
	RepliesLate bool
	// ReceiverByID is set if each id of the sink is a receiver of its own, which gets one attempt at a time, and whose
	// failures say nothing about the others. It needs OpenMark.
	ReceiverByID bool
	// GiveUpAfter, if not 0, is how long after its first attempt a call ends instead of being retried or parked. It
	// needs ReceiverByID.
	GiveUpAfter time.Duration
}

// Event is one event of a lane. Every field but TraceParent, InDoubt, Attempt and SenderEpoch is the same
// in every attempt.
type Event struct {
	ID                   string // a UUID in its usual form
	Cluster              string // the emitting cluster's id, since lane names are unique only within a cluster
	Tenant               string
	Sink, Key            string // the sink's name, and the id within that sink to which the event was emitted
	SourceKind, SourceID string // the emitter
	// Epoch and Sequence, compared in this order, increase within a lane,
	// possibly with gaps.
	Epoch, Sequence uint64
	Type            string    // the full name of the message
	Time            time.Time // when it was emitted
	Body            []byte    // compact JSON, or the body of a Request
	// Method, Path and Headers describe an HTTP request. They are set only if the event's message is a
	// writ.sink.v1.Request.
	Method, Path string
	Headers      map[string]string
	TraceParent  string // the W3C traceparent, or empty
	// InDoubt is set if an earlier attempt may have taken effect. It is reliable only if Promise.OpenMark is
	// set, because attempts are otherwise not recorded durably.
	InDoubt bool
	// IdempotencyKey is the key that the emitter passed to EmitWithKey, or one derived from whatever caused
	// the event. Unlike ID, it is the same when a restored cluster emits the event again. It is printable
	// ASCII of at most 255 bytes, and empty for events that older versions have stored.
	IdempotencyKey string
	// Lineage is an id that an original cluster shares with all clusters that were restored from it.
	// SenderEpoch is the epoch of the sending cluster: it starts at 0, and each restore increases it. Within
	// a lineage, the cluster with the highest SenderEpoch has replaced the others.
	Lineage     string
	SenderEpoch uint64
	// Data is the message in protobuf's encoding. The connector must not modify it.
	Data []byte
	// Attempt counts the recorded attempts at this event, including this one.
	Attempt int
	// Deadline is the request's deadline, or zero. The sink enforces it, and repeats a call in doubt after it too.
	Deadline time.Time
}

// Outcome is the result of one attempt to send one event.
type Outcome int

// These are the possible outcomes. The zero value is Unknown, so a result that was never set makes no claim
// about delivery.
const (
	Unknown  Outcome = iota // it may have taken effect
	Taken                   // it took effect
	Replayed                // the receiver already had the event, and did not act again
	Refused                 // the receiver, or the connector, will not take this event
	Trouble                 // this attempt surely had no effect; a later one may succeed
)

func (o Outcome) String() string {
	return [...]string{"unknown", "taken", "replayed", "refused", "trouble"}[o]
}

// Done reports whether the receiver has the event.
func (o Outcome) Done() bool { return o == Taken || o == Replayed }

// Result is the outcome of an attempt, with the receiver's response. It contains no secret.
type Result struct {
	Outcome Outcome
	// Reason explains the outcome to an operator. It is empty if the outcome is Taken or Replayed.
	Reason string
	// Park tells the sink to stop the lane until an operator intervenes, because retrying cannot help. It
	// applies to the outcomes Refused and Unknown.
	Park bool
	// ParkIfRepeated is like Park for the outcome Unknown, but applies only from the call's second such result on.
	ParkIfRepeated bool
	// RetryAfter is the delay that the receiver requested. It applies to all lanes of the event's tenant, or
	// only to the event's own lane if LaneOnly is set.
	RetryAfter time.Duration
	// Answer is the receiver's final response to the event, if it gave one. A
	// refusal without an Answer is not reported to the emitter.
	Answer *Answer
	// LaneOnly says that a failure may concern only this event. It limits RetryAfter to the event's lane.
	LaneOnly bool
	// Throttled says that the receiver's rate limit was exceeded. The sink slows down.
	Throttled bool
	// Setup is set if a refusal is due to the sink's settings or the receiver's configuration, not to the
	// event. The sink is then reported as not ready.
	Setup bool
	// NotYet marks an outcome of Trouble that is no failure: the receiver works, and wants to be asked again after
	// RetryAfter.
	NotYet bool
	// Running is set if the attempt continues although Send has returned. The connector closes it when the attempt
	// has ended. Until then, the attempt counts against the sink's "concurrency".
	Running <-chan struct{}
	// Late may be set together with Running. The connector sends the attempt's result on it when the attempt has
	// ended, so it needs a buffer. The sink holds back repetitions for a while, and lets that result end the call.
	Late <-chan Result
}

// AnswerMax is a size to which a connector can truncate a response body. A call that has taken effect must not fail
// because its response is too large. A connector may return more: Writ keeps up to 1 MiB, and marks a longer body as cut.
const AnswerMax = 256 << 10

// Answer is a receiver's response.
type Answer struct {
	Status   int
	Headers  map[string]string // names in lower case
	Body     []byte
	Cut      bool // the body was too long, or broke off
	Size     int  // the length of the whole body if it is cut, or 0 if that is not known
	Replayed bool // it is the stored answer to an earlier attempt
}

// Because returns a result with this outcome and a reason.
func (o Outcome) Because(format string, args ...any) Result {
	return Result{Outcome: o, Reason: strings.ToValidUTF8(fmt.Sprintf(format, args...), "?")}
}

// OneByOne implements Send for a system that accepts one event at a time. It starts no further event once it
// has used a quarter of the time until the deadline of ctx, because an event that the deadline interrupted
// would have an unknown outcome.
func OneByOne(ctx context.Context, events []Event, send func(*Event) Result) []Result {
	deadline, bounded := ctx.Deadline()
	reserve := time.Until(deadline) / 4 * 3
	results := make([]Result, 0, len(events))
	for i := range events {
		results = append(results, send(&events[i]))
		if !results[i].Outcome.Done() || ctx.Err() != nil || bounded && time.Until(deadline) < reserve {
			break
		}
	}
	return results
}

// Unfit returns the result for an event that the connector cannot send with its current settings, and so has
// not attempted. The result is a refusal that parks the lane.
func Unfit(why error) Result {
	result := Refused.Because("not sent: %v", why)
	result.Park = true
	return result
}

// Misconfigured turns a result into a refusal that an operator must fix: the
// lane parks, and the emitter gets no answer.
func (r Result) Misconfigured() Result {
	r.Outcome, r.Park, r.Setup, r.Answer = Refused, true, true, nil
	return r
}

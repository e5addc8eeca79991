package entitytest

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/connectors"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// lateBy is how long after its deadline a late request or answer arrives. Without a deadline, it is the whole delay.
const lateBy = 30 * time.Second

// mishap is what can happen to a request.
type mishap string

const (
	refused      mishap = "is refused"
	arrivesLate  mishap = "arrives late"
	answeredLate mishap = "is answered late"
	replyLost    mishap = "loses its reply"
)

// requestID identifies a request across runs.
type requestID struct {
	lane       persistence.LaneName
	message    string
	occurrence int // among the requests with the same lane and message, from 0
}

// failure is a mishap that is planned for one request.
type failure struct {
	of  requestID
	how mishap
}

func (f failure) String() string {
	return fmt.Sprintf("%s number %d from %v to %v %s", f.of.message, f.of.occurrence+1, f.of.lane.Source, f.of.lane.Destination, f.how)
}

// request is a request that a run has made.
type request struct {
	id                  requestID
	row                 *recordv1.Row
	answered, refusable bool
	how                 mishap // "" if none is planned
	until               time.Time
}

func (r *request) deadline() int64 {
	return cmp.Or(r.row.GetDeadline(), r.row.GetRequest().GetDeadline())
}

func (r *request) mishaps() []mishap {
	all := []mishap{refused, arrivesLate, answeredLate, replyLost}
	return slices.DeleteFunc(all, func(how mishap) bool {
		refuses := how == refused || how == arrivesLate && r.deadline() != 0
		return refuses && !r.refusable || how == answeredLate && !r.answered
	})
}

// injector records the requests of a run of [ExploreFailures], and makes its planned failures happen.
type injector struct {
	mu       sync.Mutex
	armed    bool
	plan     []failure
	requests []*request
	lastHit  uint64                             // the commit boundary at which the latest planned request was made
	spared   uint64                             // the last commit boundary of the setup
	delayed  map[persistence.LaneName]time.Time // until when
	covered  *coverage
	// emitted is set if the run has emitted an event, and gotSaga if it has got the command of a saga.
	emitted, gotSaga bool
}

func (in *injector) arm(plan []failure, covered *coverage) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.armed, in.plan, in.delayed = true, plan, map[persistence.LaneName]time.Time{}
	in.covered = covered
}

func (in *injector) isArmed() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.armed
}

// isIdle reports whether the run has made no request. Events are enough if it has no saga, because crashes test those.
func (in *injector) isIdle() bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return len(in.requests) == 0 && (in.gotSaga || !in.emitted)
}

func (in *injector) noteWork(emitted, gotSaga bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.emitted = in.emitted || emitted
	in.gotSaga = in.gotSaga || gotSaga
}

func (in *injector) note(r *request, boundary uint64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	r.id = requestID{lane: laneOf(r.row), message: r.row.GetEvent().GetType()}
	for _, earlier := range in.requests {
		if earlier.id == r.id {
			r.id.occurrence++
		}
	}
	in.requests = append(in.requests, r)
	for _, f := range in.plan {
		if f.of == r.id && slices.Contains(r.mishaps(), f.how) {
			r.how, r.until, in.lastHit = f.how, time.Unix(0, max(time.Now().UnixNano(), r.deadline())).Add(lateBy), boundary
		}
	}
}

// planned returns the request with the given lane and sequence number if the mishap is planned for it, or else nil.
func (in *injector) planned(how mishap, lane persistence.LaneName, sequence uint64) *request {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, r := range in.requests {
		if r.how == how && r.id.lane == lane && r.row.GetSequence() == sequence {
			if how == replyLost { // it happens once
				r.how = ""
			}
			return r
		}
	}
	return nil
}

// intercept returns the events to deliver in place of the given ones, and how long to wait before that.
func (in *injector) intercept(events []*recordv1.Row) ([]*recordv1.Row, time.Duration) {
	if !in.isArmed() {
		return events, 0
	}
	row, lane := events[0], laneOf(events[0])
	if row.GetRequest().GetCommand() && in.planned(refused, lane, row.GetSequence()) != nil {
		row = proto.CloneOf(row)
		if row.GetRequest().GetSaga() != "" {
			row.Event = nil // as if it were skipped, because a saga would take an expiry for its own deadline
		} else {
			row.Request.Deadline = 1
		}
	}
	back := persistence.LaneName{Source: lane.Destination, Destination: lane.Source}
	late := cmp.Or(in.planned(arrivesLate, lane, row.GetSequence()), in.planned(answeredLate, back, row.GetParent().GetSequence()))
	if late == nil {
		return []*recordv1.Row{row}, 0
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	in.delayed[lane] = late.until
	return []*recordv1.Row{row}, time.Until(late.until)
}

// losesAck reports whether the sender must not learn that an entity has got the event.
func (in *injector) losesAck(row *recordv1.Row) bool {
	return row.GetRequest().GetCommand() && in.planned(replyLost, laneOf(row), row.GetSequence()) != nil
}

// call makes one attempt at a call to a sink, unless that call is to be refused.
func (in *injector) call(e *connectors.Event, send func() connectors.Result) connectors.Result {
	if in.planned(refused, laneOfCall(e), e.Sequence) != nil {
		result := connectors.Refused.Because("the test has refused it")
		result.Answer = &connectors.Answer{Status: http.StatusPaymentRequired}
		return result
	}
	result := send()
	if result.Answer != nil && in.planned(replyLost, laneOfCall(e), e.Sequence) != nil {
		return connectors.Unknown.Because("the test has lost its reply")
	}
	return result
}

func (in *injector) delays(lane persistence.LaneName) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.delayed[lane].After(time.Now())
}

// lastDelay returns when the last delay ends, in Unix nanoseconds.
func (in *injector) lastDelay() (end int64) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, until := range in.delayed {
		end = max(end, until.UnixNano())
	}
	return end
}

package sink

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"writ/base/model"
	"writ/base/syncutil"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
)

const (
	// A sink is not ready after this many failed calls in a row.
	failuresUnready = 3
	// callFailureTTL is how long a failed call makes a sink count as not ready. It is longer than the longest
	// backoff, so the sink stays not ready while a call keeps failing. A failure therefore expires only when
	// the call no longer fails on this node, for example because it is parked or another node now sends it.
	callFailureTTL = maxBackoff + time.Minute
	// A node on which a sink is not ready asks every followInterval whether the failed calls have ended. It begins
	// followAfter after the latest failure, so that a receiver stays listed while one call after another fails and ends.
	followInterval, followAfter = 2 * time.Second, 5 * time.Second
	// probeInterval is how often an idle sink is checked. Checks run only while something asks for the sink's
	// status.
	probeInterval = time.Minute
	// recheckInterval takes its place after a check that has failed.
	recheckInterval = 5 * time.Second
	probeTimeout    = 10 * time.Second
	// probeWait is how long a listing of the sinks waits for the result of a background check, counted from
	// the start of that check.
	probeWait = 2 * time.Second
	// maxProbes limits the background checks that run at once, because each opens a connection.
	maxProbes = 100
	// maxSamples limits the number of sample events in a check.
	maxSamples = 100
	// maxFailing limits the failing lanes that are remembered.
	maxFailing = 256
)

// health records the results of a sink's latest calls and checks on this node. Listings, the console and the
// metrics all read it, so they agree.
type health struct {
	mu           sync.Mutex
	failures     int                     // consecutive failed calls
	failing      map[laneName]failedCall // the latest of those calls in each lane
	followed     bool                    // set while followFailures runs
	answered     time.Time               // time of the latest answered call
	failed       time.Time               // time of the latest failed call
	callFailure  string
	expires      time.Time // when callFailure expires
	failingSince time.Time
	checkError   string
	verified     time.Time // time of the latest check or answered call
	probeStart   time.Time
	probeQueued  bool          // set if the latest background check had to wait for others
	probing      chan struct{} // closed when the background check ends; nil if none is running
}

// laneName identifies a lane to a sink.
type laneName struct {
	source model.Ref
	key    string
}

func laneOf(row *recordv1.Row) laneName {
	return laneName{model.RefOf(row.GetSource()), row.GetDestination().GetId()}
}

// failedCall is a call whose attempt has failed on this node.
type failedCall struct {
	position uint64 // in its lane
	// setup is set if the sink's setup is broken. That outlasts the call, on the node that leads the call's ledger.
	setup bool
}

// ended forgets the failures of a lane whose call has ended in this node's ledger, or was given up.
func (h *health) ended(lane laneName) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if call, ok := h.failing[lane]; ok && !call.setup {
		h.forget(lane)
	}
}

// forget removes a failing lane. The caller holds mu.
func (h *health) forget(lane laneName) {
	delete(h.failing, lane)
	if len(h.failing) == 0 {
		h.failures, h.callFailure = 0, ""
	}
}

// followFailures forgets the failed calls that have ended, for as long as they make the sink not ready. The node may see
// nothing more of such a call, because it has made only a direct attempt, or the ledger has moved.
func (s *Set) followFailures(k *sink) {
	h := &k.health
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.followed || h.callFailure == "" || s.cfg.HasEnded == nil {
		return
	}
	h.followed = true
	go func() {
		for syncutil.Sleep(s.life, followInterval) {
			failing, latest := h.stillFailing()
			if len(failing) == 0 {
				return
			}
			if time.Since(latest) >= followAfter {
				s.forgetEnded(k, failing)
			}
		}
	}()
}

// stillFailing returns the calls that make the sink not ready, and the time of the latest failure. If there are none,
// followFailures must end.
func (h *health) stillFailing() (map[laneName]failedCall, time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.followed = h.callFailure != "" && len(h.failing) > 0 && time.Now().Before(h.expires)
	if !h.followed {
		return nil, h.failed
	}
	return maps.Clone(h.failing), h.failed
}

// forgetEnded stops at the first call that has not ended, so that a sink which is down costs one question in each round.
func (s *Set) forgetEnded(k *sink, failing map[laneName]failedCall) {
	h := &k.health
	for lane, call := range failing {
		ledger := model.Ref{Tenant: lane.source.Tenant, Kind: k.name, ID: lane.key}
		if call.setup {
			if _, leads := s.cfg.Ledger(ledger); leads {
				return
			}
		}
		if !s.cfg.HasEnded(s.life, lane.source, ledger, call.position) {
			return
		}
		h.mu.Lock()
		if h.failing[lane] == call {
			h.forget(lane)
		}
		h.mu.Unlock()
	}
}

func (h *health) called(row *recordv1.Row, of class, r connectors.Result) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case r.Outcome.Done(), r.NotYet, r.Outcome == connectors.Refused && r.Answer != nil:
		h.failures, h.callFailure, h.checkError, h.verified = 0, "", "", time.Now()
		h.answered, h.failing = time.Now(), nil
	case r.Outcome == connectors.Refused && !r.Setup: // this refusal concerns only one event
	case r.LaneOnly && !r.Setup && of == failed && time.Since(h.answered) < probeInterval: // so does this failure
	default:
		h.failures++
		h.failed = time.Now()
		if h.failing == nil {
			h.failing = map[laneName]failedCall{}
		}
		lane := laneOf(row)
		if earlier, known := h.failing[lane]; known || len(h.failing) < maxFailing {
			h.failing[lane] = failedCall{row.GetLaneSequence(), r.Setup || earlier.setup}
		}
		if h.failures >= failuresUnready || r.Setup {
			if h.callFailure == "" {
				h.failingSince = time.Now()
			}
			h.callFailure, h.expires = "calls fail: "+r.Reason, time.Now().Add(callFailureTTL+min(r.RetryAfter, maxRetryAfter))
		}
	}
}

func (h *health) checked(problem string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// Clear the failed calls only if this check passed and the previous check failed, which shows that
	// something was fixed. A passing check alone proves little, because a check cannot detect every cause of
	// failed calls.
	if problem == "" && h.checkError != "" {
		h.failures, h.callFailure = 0, ""
	}
	h.checkError, h.verified = problem, time.Now()
}

// problem returns the reason why the sink does not work, or "" if it works.
func (k *sink) problem() string { return cmp.Or(k.limiter.problem(), k.health.problem()) }

func (h *health) problem() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().After(h.expires) {
		return h.checkError
	}
	return cmp.Or(h.checkError, h.callFailure)
}

// probe starts a background check of the sink, unless the sink has a recent result. It returns a channel that
// is closed when the running check ends, and that check's start time. The channel is nil if no check is
// running.
func (s *Set) probe(k *sink) (done <-chan struct{}, start time.Time) {
	if k.discard || k.stored.GetPaused() || k.unready() != nil {
		return nil, start
	}
	h := &k.health
	h.mu.Lock()
	defer h.mu.Unlock()
	unexplained := h.callFailure != "" && h.checkError == "" && h.verified.Before(h.failingSince)
	stale := h.checkError != "" && time.Since(h.verified) >= recheckInterval
	if h.probing == nil && (unexplained || stale || time.Since(h.verified) >= probeInterval) {
		h.probing, h.probeStart = make(chan struct{}), time.Now()
		select {
		case s.probes <- struct{}{}:
			h.probeQueued = false
		default:
			h.probeQueued = true
		}
		go s.runProbe(k, h.probeQueued) // Close waits for it through inUse
	}
	return h.probing, h.probeStart
}

// runProbe runs a background check. A queued one first waits for a place in s.probes, and any other has its place.
func (s *Set) runProbe(k *sink, queued bool) {
	if queued {
		s.probes <- struct{}{}
	}
	ctx, cancel := context.WithTimeout(s.life, probeTimeout)
	defer cancel()
	_ = k.check(ctx) // check records the result in k.health
	<-s.probes
	h := &k.health
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.probing)
	h.probing = nil
}

var errChanged = errors.New("the sink has just changed: check again")

// Check implements definitions.Class.
func (s *Set) Check(ctx context.Context, name string) error {
	k := s.view().sinks[name]
	if k == nil || k.broken != nil {
		return errChanged
	}
	if k.discard {
		return nil
	}
	return k.check(ctx)
}

func (k *sink) check(ctx context.Context) (err error) {
	if !k.inUse.Enter() {
		return errChanged
	}
	defer k.inUse.Leave()
	defer func() {
		// Turn a panic into an error, because a background check has no caller that would recover from it.
		if p := recover(); p != nil {
			err = fmt.Errorf("the connector panicked: %v", p)
		}
		problem := ""
		if err != nil {
			problem = k.printable(err.Error())
			err = errors.New(problem)
		}
		if !errors.Is(ctx.Err(), context.Canceled) {
			k.health.checked(problem)
		}
	}()
	ctx = connectors.WithSigningTime(ctx, k.cfg.SigningTime)
	if checker, ok := k.out.(connectors.SampleChecker); ok {
		return checker.CheckSamples(ctx, k.samples())
	}
	return k.out.Check(ctx)
}

// samples returns example events for the connector to check, one for each tenant, kind and event type that
// the sink's definition names. Where the definition has a wildcard, the field is left empty.
func (k *sink) samples() (samples []connectors.Event) {
	known := func(name string) string {
		if name == every {
			return ""
		}
		return name
	}
	subscribed := k.subscribe
	if len(subscribed) == 0 {
		subscribed = map[string][]string{every: {every}}
	}
	for _, tenant := range k.tenants {
		for _, kind := range slices.Sorted(maps.Keys(subscribed)) {
			for _, event := range subscribed[kind] {
				if len(samples) < maxSamples {
					samples = append(samples, connectors.Event{Sink: k.name, Tenant: known(tenant), SourceKind: known(kind), Type: known(event)})
				}
			}
		}
	}
	return samples
}

// Health implements definitions.Monitor.
func (s *Set) Health(ctx context.Context, info *nodev1.DefinitionInfo) {
	k := s.view().sinks[info.GetName()]
	if k != nil {
		info.RunningCalls = uint32(k.limiter.running())
	}
	if k == nil || k.discard || k.stored.GetRevision() != info.GetDefinition().GetRevision() {
		return
	}
	info.Warnings = append(info.Warnings, k.warnings...)
	if n, text := k.receivers.describe(); n > 0 {
		info.Warnings = append(info.Warnings, text)
	}
	var pending string
	if done, start := s.probe(k); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(time.Until(start.Add(probeWait))):
			pending = k.health.neverVerified()
		}
	}
	if problem := cmp.Or(k.problem(), pending); problem != "" {
		info.Problems = append(info.Problems, problem)
	}
}

// neverVerified returns a problem if the receiver has not answered any call or check yet, and "" otherwise.
// The delay of a queued check says nothing about its receiver.
func (h *health) neverVerified() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.verified.IsZero() && !h.probeQueued {
		return "the receiver has not answered its first check yet"
	}
	return ""
}

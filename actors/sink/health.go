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

	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
)

const (
	// A sink is not ready after this many failed calls in a row.
	failuresUnready = 3
	// callFailureTTL outlasts the pause between two attempts at one event. Without a newer
	// failure, the event has been skipped or has moved to another node.
	callFailureTTL = backoffMax + time.Minute
	// An idle sink is checked this often, as long as something asks for its status.
	probeInterval = time.Minute
	probeTimeout  = 10 * time.Second
	// probeWait is how long after the start of such a check listings wait for it.
	probeWait = 2 * time.Second
	// samplesMax bounds the work of a check.
	samplesMax = 100
)

// health is what the latest calls and checks on this node say about a sink. Listings, the
// console and the metrics all report it, so they agree.
type health struct {
	mu           sync.Mutex
	failures     int // of calls, in a row
	callFailure  string
	expires      time.Time // of callFailure
	failingSince time.Time
	checkError   string
	verified     time.Time // the latest check, or call that the receiver answered
	probeStart   time.Time
	probing      chan struct{} // closed when the background check ends; nil without one
}

func (h *health) called(r connectors.Result) {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch {
	case r.Outcome.Done(), r.Outcome == connectors.Refused && r.Answer != nil:
		h.failures, h.callFailure, h.checkError, h.verified = 0, "", "", time.Now()
	case r.Outcome == connectors.Refused && !r.Setup: // concerns one event
	default:
		h.failures++
		if h.failures >= failuresUnready || r.Setup {
			if h.callFailure == "" {
				h.failingSince = time.Now()
			}
			h.callFailure, h.expires = "calls fail: "+r.Reason, time.Now().Add(callFailureTTL+min(r.RetryAfter, retryAfterMax))
		}
	}
}

func (h *health) checked(problem string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	// A check cannot see every cause, so one that passes explains failed calls only if it
	// failed with them.
	if problem == "" && h.checkError != "" {
		h.failures, h.callFailure = 0, ""
	}
	h.checkError, h.verified = problem, time.Now()
}

// problem says why the sink does not work, or is empty.
func (h *health) problem() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().After(h.expires) {
		return h.checkError
	}
	return cmp.Or(h.checkError, h.callFailure)
}

// probe starts a check in the background if nothing recent is known of the sink. It returns a
// channel that is closed when the check under way ends, or nil.
func (s *Set) probe(k *sink) (done <-chan struct{}, start time.Time) {
	if k.discard || k.stored.GetPaused() || k.unready() != nil {
		return nil, start
	}
	h := &k.health
	h.mu.Lock()
	defer h.mu.Unlock()
	unexplained := h.callFailure != "" && h.checkError == "" && h.verified.Before(h.failingSince)
	if h.probing == nil && (unexplained || time.Since(h.verified) >= probeInterval) {
		h.probing, h.probeStart = make(chan struct{}), time.Now()
		go func() { // Close waits for it through inUse
			ctx, cancel := context.WithTimeout(s.life, probeTimeout)
			defer cancel()
			_ = k.check(ctx) // recorded in h
			h.mu.Lock()
			defer h.mu.Unlock()
			close(h.probing)
			h.probing = nil
		}()
	}
	return h.probing, h.probeStart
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
	if !k.inUse.TryRLock() {
		return errChanged
	}
	defer k.inUse.RUnlock()
	defer func() {
		if p := recover(); p != nil { // a probe has no caller that would recover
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
	if checker, ok := k.out.(connectors.SampleChecker); ok {
		return checker.CheckSamples(ctx, k.samples())
	}
	return k.out.Check(ctx)
}

// samples describe the events that the sink will get, as far as its definition tells.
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
				if len(samples) < samplesMax {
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
	if k == nil || k.discard || k.stored.GetRevision() != info.GetDefinition().GetRevision() {
		return
	}
	info.Warnings = append(info.Warnings, k.warnings...)
	var pending string
	if done, start := s.probe(k); done != nil {
		select {
		case <-done:
		case <-ctx.Done():
		case <-time.After(time.Until(start.Add(probeWait))):
			pending = k.health.neverVerified()
		}
	}
	if problem := cmp.Or(k.health.problem(), pending); problem != "" {
		info.Problems = append(info.Problems, problem)
	}
}

// neverVerified is the problem of a sink whose receiver has not answered anything yet.
func (h *health) neverVerified() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.verified.IsZero() {
		return "the receiver has not answered its first check yet"
	}
	return ""
}

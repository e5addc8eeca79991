package sink

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"writ/actors/apps/remote"
	"writ/base/format"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/syncutil"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	recordv1 "writ/proto/writ/record/v1"
	sinkv1 "writ/proto/writ/sink/v1"
)

// Config holds the dependencies of a node's sinks. Logger, ClockUnconfirmed, SigningTime, CountExpired,
// CountPostponed, CountReceiverFailure, CountGivenUp, Redeliver, HasEnded, Workers, Ledger, CallBytes and Withhold
// are optional.
type Config struct {
	Node       string
	Logger     *slog.Logger
	Registry   *model.Registry
	Connectors map[string]connectors.Open
	Secrets    connectors.Secrets
	// State returns the meta group's state, which must not be modified. It returns nil while a starting
	// node's copy may be outdated.
	State func() *nodev1.MetaState
	// Clock is the node's trusted time. ClockUnconfirmed reports whether it may be wrong nevertheless.
	Clock            func() time.Time
	ClockUnconfirmed func() bool
	// SigningTime is the time with which Writ's own connectors sign their calls. The default is time.Now.
	SigningTime func() time.Time
	// Count reports the outcome of each attempt to call a sink. The last argument is true if an earlier
	// attempt for the same event is in doubt, which means that it may have taken effect.
	Count func(sink string, outcome connectors.Outcome, repeated bool)
	// CountExpired reports a request that has ended at its deadline.
	CountExpired func(sink string)
	// CountPostponed reports an attempt that was answered with NotYet, in place of Count.
	CountPostponed func(sink string)
	// CountReceiverFailure reports a failed attempt of a sink with many receivers, in place of Count.
	CountReceiverFailure func(sink string)
	// CountGivenUp reports a call that has ended because of its sink's "give_up_after".
	CountGivenUp func(sink string, inDoubt bool)
	// Redeliver asks the emitter of an event to send it again now, even if its lane is parked. It does nothing if the
	// lane has certainly moved on, and reports that. A failure needs no report, because the request is repeated.
	Redeliver func(ctx context.Context, event *recordv1.Row) (ended bool)
	// HasEnded reports whether a lane has certainly moved beyond a position. It needs Ledger.
	HasEnded func(ctx context.Context, source, destination model.Ref, position uint64) bool
	// Workers lists the orphans of sink functions. [Set.WatchWorkers] needs it, Redeliver and Ledger.
	Workers *remote.Pool
	// Ledger returns the committed ledger of a sink's entity, if this node leads it.
	Ledger func(model.Ref) (ledger *sinkv1.Ledger, leads bool)
	// AppMetrics gets the duration of each attempt. It may be nil.
	AppMetrics *observe.MetricTable
	// CallBytes returns the memory that the requests and replies of running calls may hold.
	CallBytes func() int64
	// Withhold returns why a call must wait without an attempt, or nil. The test kit holds sinks with it.
	Withhold func(event *recordv1.Row) error
}

// Set holds the sinks of one node. It follows the definitions in the meta group, and is safe for concurrent
// use.
type Set struct {
	cfg     Config
	latest  atomic.Pointer[view]
	mu      sync.Mutex // held while latest is replaced
	closing sync.WaitGroup
	overdue overdueCalls
	memory  callMemory
	probes  chan struct{}   // holds a value for each running background check
	life    context.Context //nolint:containedctx // ends background checks at Close
	cancel  context.CancelFunc
}

// view holds the sinks that one state of the meta group defines. It is immutable.
type view struct {
	state       *nodev1.MetaState
	kinds       *model.Snapshot
	sinks       map[string]*sink
	subscribers map[string][]*sink // by kind, in the order of their names
	closed      bool
}

// sink is one revision of a sink's definition, together with the connector that was opened for it.
type sink struct {
	definition
	cfg       *Config
	name      string
	stored    *nodev1.Definition
	lineage   *nodev1.MetaState // supplies the cluster's lineage for event ids; an older state will do
	broken    error             // why this node has no connector
	out       connectors.Connector
	runner    functionRunner // out, if it is one
	promise   connectors.Promise
	receiver  string // see receiverOf
	warnings  []string
	nodes     int // number of nodes that share the limits
	limiter   *limiter
	throttle  throttle
	breaker   breaker
	health    health
	receivers receiverFailures
	// inUse tracks the calls that use this connector. It admits no new calls once the sink's definition has
	// been replaced or removed.
	inUse syncutil.Gate
}

// NewSet returns a set that opens its connectors on first use. The caller must call Close.
func NewSet(cfg Config) *Set {
	s := &Set{cfg: cfg, memory: callMemory{limit: cfg.CallBytes}, probes: make(chan struct{}, maxProbes)}
	s.overdue.contradictions.log = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s.life, s.cancel = context.WithCancel(context.Background())
	s.latest.Store(&view{})
	return s
}

func (s *Set) kinds() *model.Snapshot {
	return s.cfg.Registry.Load()
}

func (s *Set) view() *view {
	if v := s.latest.Load(); v.state == s.cfg.State() && v.kinds == s.kinds() {
		return v
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	old, state, kinds := s.latest.Load(), s.cfg.State(), s.kinds()
	if old.closed || old.state == state && old.kinds == kinds {
		return old
	}
	v := &view{state: state, kinds: kinds, sinks: map[string]*sink{}, subscribers: map[string][]*sink{}}
	for _, name := range slices.Sorted(maps.Keys(state.GetSinks())) {
		if s.cfg.Registry.Kind(name) != nil {
			continue // a deploy has added a kind with this sink's name; Describe reports the conflict
		}
		k, stored := old.sinks[name], state.GetSinks()[name]
		if k == nil || k.stored.GetRevision() != stored.GetRevision() ||
			kinds != old.kinds && (k.broken != nil || kinds.Sinks[name] != old.kinds.Sinks[name]) ||
			(k.rate > 0 || k.concurrency > 0) && k.nodes != sharers(state) {
			k = s.open(name, state, k)
		}
		v.sinks[name] = k
		for kind := range k.subscribe {
			v.subscribers[kind] = append(v.subscribers[kind], k)
		}
	}
	s.replace(v)
	return v
}

// open opens a sink in place of its previous revision, which may be nil.
func (s *Set) open(name string, state *nodev1.MetaState, previous *sink) *sink {
	k := &sink{cfg: &s.cfg, name: name, stored: state.GetSinks()[name], lineage: state, nodes: sharers(state)}
	k.definition, k.out, k.broken = s.connect(s.Declarations().Complete(name, k.stored.GetJson()))
	if k.broken == nil {
		k.keepFormerDefaults()
		if timed, ok := k.out.(interface{ UseEventTimes() }); ok && k.stored.GetCreatedFormat() < format.SendingTimes {
			timed.UseEventTimes()
		}
		if sender, ok := k.out.(connectors.CredentialSender); ok && k.stored.GetRefusesExposure() {
			sender.RefuseExposure()
		}
		k.promise = k.out.Promise()
		k.runner, _ = k.out.(functionRunner)
		k.receiver = receiverOf(k.definition, k.promise)
	}
	k.limiter, k.throttle.tenants = &limiter{memory: &s.memory}, map[string]*tenantThrottle{}
	if previous != nil {
		k.limiter = previous.limiter
	}
	k.applyLimits()
	return k
}

// replace makes v the current set of sinks. It closes each old connector that v does not use, once that
// connector's calls have ended.
func (s *Set) replace(v *view) {
	for name, k := range s.latest.Swap(v).sinks {
		if v.sinks[name] != k && k.broken == nil {
			s.closing.Go(func() {
				k.inUse.Close()
				k.out.Close()
			})
		}
	}
}

// Close waits for the calls under way and closes all connectors.
func (s *Set) Close() {
	s.cancel()
	s.mu.Lock()
	s.replace(&view{closed: true})
	s.mu.Unlock()
	s.closing.Wait()
}

// Any reports whether the cluster has a sink. It also returns true while the node does not know the
// definitions yet. It returns false for a nil set.
func (s *Set) Any() bool {
	if s == nil {
		return false
	}
	v := s.view()
	return v.state == nil || len(v.sinks) > 0
}

// KeyWindow returns how long the receiver of a sink remembers idempotency keys, and whether this node knows that.
func (s *Set) KeyWindow(name string) (window time.Duration, known bool) {
	if s == nil {
		return 0, false
	}
	k := s.view().sinks[name]
	if k == nil || k.broken != nil {
		return 0, false
	}
	return k.promise.KeyWindow, true
}

// MayBe reports whether a kind is a sink. It also returns true while the node does not know the definitions
// yet. It returns false for a nil set.
func (s *Set) MayBe(kind string) bool {
	if s == nil {
		return false
	}
	v := s.view()
	return v.state == nil || v.sinks[kind] != nil
}

// Find checks that a sink with the given name exists. It returns an error if there is none, or if this node
// does not know the sinks' definitions yet.
func (s *Set) Find(kind string) error {
	switch v := s.view(); {
	case v.state == nil:
		return s.errUnsure()
	case v.sinks[kind] == nil:
		return model.Errorf(model.NotExecuted, "the sink %q is not defined on node %s", kind, s.cfg.Node)
	}
	return nil
}

func (s *Set) errUnsure() error {
	return model.Errorf(model.NotExecuted, "node %s does not know the sinks until the meta group has answered", s.cfg.Node)
}

// Subscribers returns the names of the sinks that get a copy of an event. The arguments are the emitting
// entity, the event's type and the destination's kind. An event that is addressed to a sink is not copied. A
// nil set has no subscribers.
func (s *Set) Subscribers(source model.Ref, event, to string) (names []string, err error) {
	if s == nil {
		return nil, nil
	}
	v := s.view()
	if v.state == nil {
		// Fail, because this node does not know the sinks' definitions yet. If it reported no subscribers
		// instead, the subscribed sinks would never get their copy of the event.
		return nil, s.errUnsure()
	}
	for _, k := range v.subscribers[source.Kind] {
		if includes(k.subscribe[source.Kind], event) && includes(k.tenants, source.Tenant) && s.cfg.Registry.Kind(to) != nil {
			names = append(names, k.name)
		}
	}
	return names, nil
}

// Status is the state of a sink on one node.
type Status struct {
	// DefinitionInfo describes the sink. Its Problems field reports a missing connector or secret.
	*nodev1.DefinitionInfo
	// Calls is the number of calls in progress.
	Calls int
	// Failure says why the latest calls or the latest check failed, and is empty if they did not.
	Failure string
}

// Statuses returns the status of every sink, sorted by name. It has failing sinks checked again in the
// background, so that a problem is not reported for long after it has ended.
func (s *Set) Statuses() []Status {
	var list []Status
	sinks := s.view().sinks
	for _, name := range slices.Sorted(maps.Keys(sinks)) {
		k := sinks[name]
		info := k.info(k.out)
		info.Name, info.Definition = name, k.stored
		if err := k.unready(); err != nil && !k.discard {
			info.Problems = []string{err.Error()}
		}
		failure := k.problem()
		if failure != "" {
			s.probe(k)
		}
		list = append(list, Status{info, k.limiter.running(), failure})
	}
	return list
}

// Probe starts a background check of each sink that has no recent result.
func (s *Set) Probe() {
	for _, k := range s.view().sinks {
		s.probe(k)
	}
}

// unready returns an error if this node lacks the sink's connector or one of its secrets.
func (k *sink) unready() error {
	for _, name := range k.promise.Secrets {
		if _, err := k.cfg.Secrets(name); err != nil {
			return err
		}
	}
	return k.broken
}

// maxReason limits the bytes of a connector's error message that are stored in a sink's ledger. It is small
// because every commit of a sink's entity contains the whole ledger.
const maxReason = 400

// printable truncates a connector's message and removes secrets from it, so that it can be stored and shown.
// The message may contain secrets because receivers and libraries often quote their input in errors.
func (k *sink) printable(text string) string {
	if text == "" {
		return ""
	}
	for _, name := range k.promise.Secrets {
		if value, err := k.cfg.Secrets(name); err == nil {
			text = strings.ReplaceAll(text, value, "secret:"+name)
		}
	}
	return strings.ToValidUTF8(text[:min(len(text), maxReason)], "?")
}

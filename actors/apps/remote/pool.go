// Package remote is the node's side of the worker protocol. A [Pool] holds the connections of the workers, and
// provides the handlers of the kinds that they run. Such a handler blocks its entity until a worker has
// answered, validates the result, and applies it to the model.Run as a compiled handler would.
package remote

import (
	"cmp"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"writ/base/fair"
	"writ/base/model"
	"writ/base/observe"
	"writ/base/workerproto"
)

const (
	// defaultMaxBytes is the default of Config.MaxBytes.
	defaultMaxBytes = 64 << 20
	// taskOverhead estimates the memory of a waiting task besides its payloads. Most of it is the stack of the
	// blocked goroutine.
	taskOverhead = 16 << 10
)

// Config holds what a [Pool] needs.
type Config struct {
	Node   string
	Logger *slog.Logger
	// Nodes returns the nodes to which workers should connect. It may be nil.
	Nodes func() []workerproto.Node
	// Current returns the hash of an app's current manifest, or "". It may be nil.
	Current func(app string) string
	// MaxBytes limits the memory of the tasks that wait for workers, and of the results that are being received.
	// The large replies that wait for their commits have as much again.
	MaxBytes int64
	// Limits explain why a result does not fit into a frame. They may be zero.
	Limits Limits
	// MaxWorkers limits the connected workers. The default is the constant of that name.
	MaxWorkers int
	// ResumeLane has a lane delivered soon, if this node leads its emitter. It must not block, and may be nil.
	ResumeLane func(source, destination model.Ref)
	// Failures gets the failures of sink functions. It may be nil.
	Failures *observe.FailureLog
	// Direct answers each frame of tasks in place of a connected worker. Only tests set it.
	Direct func(tasks *workerproto.Frame) (results *workerproto.Frame, err error)
}

// Pool is the set of the workers that are connected to a node. It is safe for concurrent use.
type Pool struct {
	cfg      Config
	bytes    atomic.Int64
	shares   fair.Shares // of bytes
	suspects suspects
	retries  retries
	served   sync.WaitGroup
	opened   time.Time

	mu       sync.Mutex
	conns    []*conn
	closed   bool
	failures map[Failure]uint64
	busy     map[string]*busyRun // by app
	full     error               // why the limit of workers has last refused one, at fullAt
	fullAt   time.Time

	rotations   map[workType]*rotation
	lastConn    uint64    // the id of the newest connection
	firstWorker time.Time // when it has connected
	replies     largeReplies
	// reserved counts the places that are kept for calls which are being recorded.
	reserved                   map[workerproto.Function]int64
	roomChanged, orphansListed chan struct{}
}

// Failure is the key under which a pool counts the messages for which workers gave no usable result. It holds
// the workers' app and the reason for the failure.
type Failure struct{ App, Reason string }

// These are the values of Failure.Reason.
const (
	NoWorker   = "no_worker"
	Overloaded = "overloaded"
	Lost       = "lost"
	Poison     = "poison"
	Malformed  = "malformed"
	Exception  = "exception"
)

// Worker describes a connected worker.
type Worker struct {
	App, Manifest, Name, Address string
	LibraryVersion               string
	Since                        time.Time
	// Leaving is set once the worker has asked to stop.
	Leaving bool
	// Waiting is the number of tasks (requests to run handlers) that the worker has not answered yet. Steps
	// is the total number of messages for which the worker has run a handler.
	Waiting int
	Steps   uint64
	// Recent is what the worker has done in the last five minutes.
	Recent Tally
}

// NewPool returns a pool without workers.
func NewPool(cfg Config) *Pool {
	cfg.MaxBytes = cmp.Or(cfg.MaxBytes, defaultMaxBytes)
	cfg.MaxWorkers = cmp.Or(cfg.MaxWorkers, MaxWorkers)
	return &Pool{
		cfg: cfg, opened: time.Now(), failures: map[Failure]uint64{}, busy: map[string]*busyRun{},
		reserved: map[workerproto.Function]int64{}, roomChanged: make(chan struct{}, 1), orphansListed: make(chan struct{}, 1),
	}
}

// Workers returns the connected workers, oldest first.
func (p *Pool) Workers() (list []Worker) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		w := c.Worker
		w.Recent = c.history.sum(time.Since(c.Since))
		list = append(list, w)
	}
	return list
}

// Count returns the number of workers that run the given manifest of an app and accept tasks. It counts only
// workers whose token allows all the given kinds.
func (p *Pool) Count(app, manifest string, kinds ...string) (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.conns {
		if c.serves(app, manifest) && !slices.ContainsFunc(kinds, func(kind string) bool { return !c.mayKind(kind) }) {
			n++
		}
	}
	return n
}

// IsCurrent reports whether a worker runs the current version of its app.
func (p *Pool) IsCurrent(w *Worker) bool {
	return p.cfg.Current != nil && w.Manifest == p.cfg.Current(w.App)
}

// Failures returns the number of failures so far, by app and reason.
func (p *Pool) Failures() map[Failure]uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.failures)
}

// Bytes estimates the memory of the tasks that wait for workers.
func (p *Pool) Bytes() int64 { return p.bytes.Load() }

// initFailures creates an app's failure counters with the value zero, so that a metrics alert can detect
// their first increase.
func (p *Pool) initFailures(app string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, reason := range []string{NoWorker, Overloaded, Lost, Poison, Malformed, Exception} {
		p.failures[Failure{app, reason}] += 0
	}
}

// ForgetFailures drops the failure counters of the apps that have been removed.
func (p *Pool) ForgetFailures(isRemoved func(app string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.failures, func(f Failure, _ uint64) bool { return isRemoved(f.App) })
}

func (p *Pool) count(app, reason string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.failures[Failure{app, reason}]++
}

// Close disconnects all workers, and refuses new ones.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	conns := slices.Clone(p.conns)
	p.mu.Unlock()
	for _, c := range conns {
		_ = c.close(errStopping)
	}
	p.served.Wait()
}

// ErrNoWorker says that a handler or a sink function has no worker at all.
var ErrNoWorker = errors.New("no worker with the app's current manifest and a token for this kind is connected")

var (
	errStopping      = errors.New("the node is stopping")
	errLeft          = errors.New("the worker has left")
	errNoReplacement = errors.New("a worker died while it ran the message, which now waits for that worker's replacement")
	errOverloaded    = errors.New("too many messages wait for workers")
	errLost          = errors.New("the worker was lost before it answered")
	errMismatch      = errors.New("the worker's results do not match the tasks that it got")
	errUnsent        = errors.New("the worker was lost before it got the message")
)

// run gives a task to a worker, and waits for its results.
func (p *Pool) run(t *task) error {
	if p.cfg.Direct != nil {
		return p.runDirect(t)
	}
	t.queued, t.started = time.Now(), time.Time{}
	// A task that returns with table entries has begun, and is completed even if its caller has left.
	begun := t.results != nil
	if latest := t.queued.Add(maxQueued); begun || t.deadline.IsZero() || t.deadline.After(latest) {
		t.deadline = latest
	}
	size, owner := int64(t.size()+taskOverhead), t.owner()
	total := p.bytes.Add(size)
	defer p.bytes.Add(-size)
	fits := total == size || p.shares.Allows(owner, total-1, p.cfg.MaxBytes)
	if fair.Contended(total, p.cfg.MaxBytes) {
		p.shares.Add(owner, size)
		defer p.shares.Add(owner, -size)
	}
	p.mu.Lock()
	best, err := p.choose(t)
	if err == nil && (!fits || t.awaited == nil && !begun && !best.clients.admits(t)) {
		err = best.refuse(t.queued, t)
	}
	if err != nil {
		p.mu.Unlock()
		return err
	}
	p.assign(t, best)
	best.lineOf(t).push(t)
	best.Waiting++
	if t.suspect {
		best.suspects++
	}
	p.mu.Unlock()
	best.signal()
	select {
	case err = <-t.done:
	case <-t.awaited:
		best.promote(t)
		err = <-t.done
	}
	if t.suspect {
		p.mu.Lock()
		best.suspects--
		p.mu.Unlock()
	}
	return err
}

func (p *Pool) runDirect(t *task) error {
	t.offered = len(t.steps)
	tasks := &workerproto.Frame{Type: workerproto.Tasks}
	tasks.Tasks = []workerproto.Task{t.encode(tasks)}
	f, err := p.cfg.Direct(tasks)
	if err != nil {
		return err
	}
	if len(f.Results) != 1 || len(f.Results[0]) == 0 || len(f.Results[0]) > t.offered {
		return errMismatch
	}
	t.frame, t.results = &received{Frame: f}, f.Results[0]
	return nil
}

package source

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cenkalti/backoff/v5"
	"google.golang.org/protobuf/proto"

	"writ/base/metastate"
	"writ/base/model"
	"writ/base/record"
	"writ/base/syncutil"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
)

const (
	// manageInterval is how often Run checks for a change of leader, definition or active format.
	manageInterval = 250 * time.Millisecond
	// minBackoff and maxBackoff bound the delay after a reader fails. stoppedPoll is how often a stopped
	// source checks whether an operator has let it continue.
	minBackoff, maxBackoff = 100 * time.Millisecond, 10 * time.Second
	stoppedPoll            = time.Second
)

// Run runs the sources that this node is responsible for, until ctx ends. A node is responsible for a source
// while it leads the shard of the source's intake entity. It is safe for two nodes to read the same source at
// once, because intake.takeBatch rejects a batch that was read from an outdated position.
func (s *Sources) Run(ctx context.Context) {
	var workers sync.WaitGroup
	defer workers.Wait()
	type version struct {
		name     string
		revision uint64
		text     string
		paused   bool
		format   uint32
	}
	var running map[version]context.CancelFunc
	for syncutil.Sleep(ctx, manageInterval) {
		state := s.cfg.Meta()
		if len(running)+len(state.GetSources()) == 0 {
			syncutil.Sleep(ctx, 3*manageInterval) // a cluster without sources need not wake so often
		}
		wanted := map[version]context.CancelFunc{}
		for name, stored := range state.GetSources() {
			if d, _ := s.definition(state, name); !s.cfg.Leads(d.intake) {
				continue
			}
			v := version{name, stored.GetRevision(), stored.GetJson(), stored.GetPaused(), state.GetActiveFormat()}
			wanted[v] = running[v]
			if wanted[v] == nil {
				own, stop := context.WithCancel(ctx)
				wanted[v] = stop
				workers.Go(func() { s.serve(own, state, name) })
			}
			delete(running, v)
		}
		for _, stop := range running {
			stop()
		}
		running = wanted
	}
}

// Behind returns the name of a running source that this node has not yet read to its end, or "" if there is
// none. It ignores webhook sources, and sources whose intake entity does not pass the given filter.
func (s *Sources) Behind(among func(model.Ref) bool) string {
	state := s.cfg.Meta()
	for _, name := range slices.Sorted(maps.Keys(state.GetSources())) {
		d, _ := s.definition(state, name)
		if _, done := s.caughtUp.Load(name); !done && d.system != "webhook" && !state.GetSources()[name].GetPaused() && among(d.intake) {
			return name
		}
	}
	return ""
}

// serve runs one source until ctx ends. It stores the definition's retention settings in the intake, and
// keeps the reader of a topic or table running. After any error it restarts from the committed position, so
// it does not need to know whether its last batch was committed.
func (s *Sources) serve(ctx context.Context, state *nodev1.MetaState, name string) {
	d, broken := s.definition(state, name) // this fails if, for example, a route names a kind that this binary lacks
	behind := &backlog{}
	behind.caughtUp()
	if d.system != "webhook" {
		s.backlogs.Store(name, behind)
		defer s.backlogs.CompareAndDelete(name, behind)
	}
	delays := backoff.ExponentialBackOff{InitialInterval: minBackoff, Multiplier: 2, MaxInterval: maxBackoff}
	for wait := time.Duration(0); ctx.Err() == nil && syncutil.Sleep(ctx, wait); {
		wait = delays.NextBackOff()
		in, err := s.readIntake(ctx, d.intake)
		if err != nil {
			continue
		}
		// If the source's settings for retaining problems have changed, store them in the intake. A webhook
		// source without stored problems can skip this, because after each webhook its intake gets a Report
		// command, which carries the settings anyway.
		if broken == nil && !proto.Equal(in.GetRetention(), d.retention) && (d.reader != nil || problemCount(in) > 0) {
			if s.submit(ctx, d.intake, &sourcev1.Report{Retention: d.retention}, nil) != nil {
				continue
			}
		}
		if d.verifier != nil && !state.GetSources()[name].GetPaused() {
			s.finishHeld(ctx, name)
		}
		if d.system == "webhook" || state.GetSources()[name].GetPaused() {
			return
		}
		if record.SourceStopped(in) {
			wait = stoppedPoll
			delays.Reset()
			continue
		}
		r := &reading{sources: s, definition: d, batches: in.GetBatches(), failure: in.GetFailure()}
		if err = broken; err == nil {
			notifying := connectors.WithCaughtUp(withRestore(ctx, state, in), func() {
				s.caughtUp.Store(name, true)
				behind.caughtUp()
			})
			notifying = connectors.WithRemaining(notifying, func(records uint64) { behind.remaining.Store(&records) })
			err = d.reader.Read(notifying, in.GetPositions(), func(records []connectors.Record) error {
				err := r.take(ctx, records)
				if err == nil {
					delays.Reset()
					wait = delays.NextBackOff()
				}
				return err
			})
			behind.remaining.Store(nil)
		}
		if _, overtaken := errors.AsType[*model.Rejection](err); err == nil || overtaken || ctx.Err() != nil {
			continue
		}
		// Store the failure in the intake, where every node can see it. If the commit fails, the next attempt
		// stores it.
		if failure := failureOf(name, err); failure != r.failure {
			stopped := errors.Is(err, connectors.ErrStopped)
			s.cfg.Logger.Warn("a source cannot be read", slog.String("source", name), slog.String("error", failure), slog.Bool("retrying", !stopped))
			_ = r.commit(ctx, r.newBatch(failure, stopped))
		}
	}
}

// backlog says how far a running reader is behind. It is safe for concurrent use.
type backlog struct {
	since     atomic.Pointer[time.Time]
	remaining atomic.Pointer[uint64] // nil while it is unknown
}

func (b *backlog) caughtUp() { b.since.Store(new(time.Now())) }

func (b *backlog) lag() time.Duration { return time.Since(*b.since.Load()) }

// backlogOf returns the backlog of a source, or nil if this node does not read it.
func (s *Sources) backlogOf(name string) *backlog {
	stored, _ := s.backlogs.Load(name)
	b, _ := stored.(*backlog)
	return b
}

// Intake returns the entity that keeps a source's position. The leader of its shard reads the source.
func (s *Sources) Intake(name string) model.Ref {
	d, _ := s.definition(s.cfg.Meta(), name)
	return d.intake
}

// withRestore returns a context that tells a reader the epoch of the cluster's latest restore from a backup.
// It returns ctx unchanged if the source was created after that restore.
func withRestore(ctx context.Context, state *nodev1.MetaState, in *sourcev1.Intake) context.Context {
	restore, existed := metastate.LatestRestore(state), len(in.GetPositions()) > 0
	if created := in.GetList().GetCreatedAt(); created != nil {
		existed = created.AsTime().UnixNano() < restore.GetRestoredAt()
	}
	if !existed {
		return ctx
	}
	return connectors.WithRestore(ctx, restore.GetEpoch())
}

// failureOf returns the text that the intake stores for a reader's error.
func failureOf(name string, err error) string {
	if errors.Is(err, connectors.ErrStopped) {
		why := strings.Replace(err.Error(), connectors.ErrStopped.Error()+": ", "", 1)
		return short(fmt.Sprintf(`%s%s. Choose where it continues with "writ sources seek %s --to …"`, record.StoppedPrefix, why, name))
	}
	if record.SaysStopped(err.Error()) {
		return short("cannot read: " + err.Error())
	}
	return short(err.Error())
}

// reading holds the state of one call of a reader's Read method. It groups the reader's records into batches,
// and commits those to the intake.
type reading struct {
	sources    *Sources
	definition *definition
	// batches and failure are copies of what the intake has committed: its number of batches, and its failure
	// message.
	batches uint64
	failure string
}

// newBatch returns a batch without records. It stores the reader's failure, which is empty if there is none.
func (r *reading) newBatch(failure string, stopped bool) *sourcev1.Batch {
	batch := &sourcev1.Batch{Positions: map[string]string{}, Failure: failure}
	if failure != "" {
		batch.Stopped = &stopped
	}
	return batch
}

func (r *reading) take(ctx context.Context, records []connectors.Record) error {
	limits, failure, stopped := r.sources.cfg.Limits, "", false
	if n := len(records) - 1; n >= 0 && records[n].Name == "" && records[n].Err != nil {
		stopped = errors.Is(records[n].Err, connectors.ErrStopped)
		records, failure = records[:n], short(records[n].Err.Error())
	}
	if failure != "" && r.failure == "" {
		r.sources.cfg.Logger.Warn("a part of a source cannot be read", slog.String("source", r.definition.intake.ID), slog.String("error", failure))
	}
	for len(records) > 0 || r.failure != failure {
		batch := r.newBatch(failure, stopped)
		for size := 0; len(records) > 0 && size <= limits.record() && len(batch.GetCommands())+len(batch.GetProblems()) < limits.batch(); {
			size += r.add(batch, records[0])
			records = records[1:]
		}
		if err := r.commit(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// add puts a record into a batch, and returns the bytes that it takes there.
func (r *reading) add(batch *sourcev1.Batch, record connectors.Record) int {
	batch.Positions[record.Stream] = record.Position
	if record.Name == "" {
		return 0
	}
	command, problem := r.definition.convert(record, r.sources.cfg.Limits)
	switch {
	case problem != nil:
		batch.Problems = append(batch.Problems, problem)
	case command != nil:
		batch.Commands = append(batch.Commands, command)
	default:
		batch.Ignored++
	}
	return proto.Size(command) + proto.Size(problem)
}

// commit submits a batch. It retries while the intake's outbox is full, which slows the reader to the pace of
// the entities.
func (r *reading) commit(ctx context.Context, batch *sourcev1.Batch) error {
	batch.After = r.batches
	for {
		err := r.sources.submit(ctx, r.definition.intake, batch, nil)
		if err == nil {
			r.batches, r.failure = batch.GetAfter()+1, batch.GetFailure()
		}
		if reason := model.ReasonOf(err); reason != model.Overloaded && reason != model.NotExecuted || !syncutil.Sleep(ctx, minBackoff) {
			return err
		}
	}
}

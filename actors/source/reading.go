package source

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/connectors"
	nodev1 "writ/proto/writ/node/v1"
	sourcev1 "writ/proto/writ/source/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// manageInterval is how soon a reader follows its shard's leader, or a new definition.
	manageInterval = 250 * time.Millisecond
	// The pauses of a reader that fails.
	pauseMin, pauseMax = 100 * time.Millisecond, 10 * time.Second
	batchRecords       = 500
)

// Run keeps a reader running for each source whose intake this node leads, until the
// context ends. Two readers of one source do no harm: see takeBatch.
func (s *Sources) Run(ctx context.Context) {
	var readers sync.WaitGroup
	defer readers.Wait()
	type version struct{ name, text string }
	var running map[version]context.CancelFunc
	for pause(ctx, manageInterval) {
		if len(running)+len(s.cfg.Meta().GetSources()) == 0 {
			pause(ctx, 3*manageInterval) // a cluster without sources need not wake so often
		}
		wanted := map[version]context.CancelFunc{}
		for name, stored := range s.cfg.Meta().GetSources() {
			if d, _ := s.definition(name, stored); d.system == "webhook" || stored.GetPaused() || !s.cfg.Leads(d.intake) {
				continue
			}
			v := version{name, stored.GetJson()}
			if wanted[v] = running[v]; wanted[v] == nil {
				own, stop := context.WithCancel(ctx)
				wanted[v] = stop
				readers.Go(func() { s.keepReading(own, name, stored) })
			}
			delete(running, v)
		}
		for _, stop := range running {
			stop()
		}
		running = wanted
	}
}

// pause reports whether the context has outlasted it.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}

// keepReading begins again from the committed position after any error: so it need not know
// what became of its last batch.
func (s *Sources) keepReading(ctx context.Context, name string, stored *nodev1.Definition) {
	d, broken := s.definition(name, stored) // if this program lacks a kind that it names
	for wait := time.Duration(0); pause(ctx, wait); wait = min(max(2*wait, pauseMin), pauseMax) {
		r := &reading{sources: s, definition: d, intake: &sourcev1.Intake{}}
		if s.read(ctx, d.intake, writv1.Consistency_LINEARIZABLE, r.intake) != nil {
			continue
		}
		err := broken
		if err == nil {
			err = d.reader.Read(ctx, r.intake.GetPositions(), func(records []connectors.Record) error {
				err := r.take(ctx, records)
				if err == nil {
					wait = 0
				}
				return err
			})
		}
		if _, overtaken := errors.AsType[*entity.Rejection](err); err == nil || overtaken || ctx.Err() != nil {
			continue
		}
		// In the intake every node can see it. If this fails, the next round tries again.
		if failure := short(err.Error()); failure != r.intake.GetFailure() {
			s.cfg.Logger.Warn("a source cannot be read; it is tried again", slog.String("source", name), slog.Any("error", err))
			_ = r.commit(ctx, &sourcev1.Batch{Failure: failure})
		}
	}
}

// reading is one run of a reader.
type reading struct {
	sources    *Sources
	definition *definition
	intake     *sourcev1.Intake // only batches and failure are kept up to date
}

func (r *reading) take(ctx context.Context, records []connectors.Record) error {
	limits := r.sources.cfg.Limits
	for len(records) > 0 || r.intake.GetFailure() != "" {
		batch := &sourcev1.Batch{Positions: map[string]string{}}
		for size := 0; len(records) > 0 && size <= limits.record() && len(batch.GetCommands())+len(batch.GetProblems()) < min(batchRecords, limits.Rows); {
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
	command, err := r.definition.translate(record, r.sources.cfg.Limits)
	switch {
	case err != nil:
		p := problem(record.Name, record.Body, err)
		batch.Problems = append(batch.Problems, p)
		return proto.Size(p)
	case command == nil:
		batch.Ignored++
	default:
		batch.Commands = append(batch.Commands, command)
	}
	return proto.Size(command)
}

// commit waits while the intake's outbox is full: the entities set the pace.
func (r *reading) commit(ctx context.Context, batch *sourcev1.Batch) error {
	batch.After = r.intake.GetBatches()
	for {
		err := r.sources.submit(ctx, r.definition.intake, "", batch)
		if err == nil {
			r.intake.Batches, r.intake.Failure = batch.GetAfter()+1, batch.GetFailure()
		}
		if reason := entity.ReasonOf(err); reason != entity.Overloaded && reason != entity.NotExecuted || !pause(ctx, pauseMin) {
			return err
		}
	}
}

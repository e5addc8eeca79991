package mirror

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/status"

	"writ/actors/entity"
	"writ/internal/base/util/pause"
	"writ/internal/kinds/stored"
	"writ/internal/tools/adminclient"
)

const (
	// takeoverAfter is how long a cursor must stand still before a second mirror takes over.
	takeoverAfter = 3 * time.Second
	// maxStreamAge limits how far the clocks of a node and of this process can drift apart within one stream.
	maxStreamAge = time.Hour
)

var errRemoved = errors.New("the cluster no longer has this kind, or the token may not read it")

// follower keeps the table of one kind up to date.
type follower struct {
	*Mirror
	name string
	// kind is the deployed version, or nil if there is none.
	kind   atomic.Pointer[kind]
	stop   context.CancelFunc
	log    *slog.Logger
	types  *adminclient.Types
	status *tableStatus

	// node selects the connection to the cluster.
	node int
	// unusable is a cursor from which the stream cannot continue.
	unusable string
	failures failures
	caughtUp bool
}

// run follows the kind until ctx ends, or with Once until the table has caught up.
func (f *follower) run(ctx context.Context) error {
	for !f.caughtUp || !f.cfg.Once {
		err := errRemoved
		if k := f.kind.Load(); k != nil {
			t := &table{db: f.db, kind: k}
			err = f.follow(ctx, t)
			if errors.Is(err, errConflict) {
				err = f.standBy(ctx, t)
			}
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // it was stopped
		}
		if err == nil {
			continue
		}
		f.status.fail(err)
		f.db.noteError(ctx, f.name, err)
		if err := f.failures.await(ctx, err, f.log, f.cfg); err != nil {
			return err
		}
	}
	return nil
}

// follow commits the batches of one stream. It returns nil if the table should be opened again.
func (f *follower) follow(ctx context.Context, t *table) error {
	reason, err := t.open(ctx, f.unusable)
	if err != nil {
		return err
	}
	f.unusable = ""
	if reason != "" {
		f.log.Info("copying all entities", slog.String("reason", reason))
	}
	f.status.set(t.at)
	states := converter{t.kind.state, stored.Types{Types: f.types, History: t.kind.history, Kind: f.name}, t.at.layout.Columns}
	streaming, end := context.WithCancel(ctx)
	changes := openStream(streaming, f.nodes[f.node%len(f.nodes)], f.name, t.at.cursor)
	defer changes.wait()
	defer end()
	for opened := time.Now(); f.kind.Load() == t.kind && (t.at.copying || time.Since(opened) < maxStreamAge); {
		b, err := changes.next()
		if err != nil && t.at.cursor != "" && adminclient.ReasonOf(status.Convert(err)) == string(entity.Expired) {
			f.log.Warn("the cluster has refused the cursor", slog.Any("error", err))
			f.unusable = t.at.cursor
			return nil
		}
		if err != nil {
			f.node++ // this node may be cut off from the others
			return err
		}
		before := t.at
		switch err := t.commit(ctx, b, states); {
		case errors.Is(err, errGap):
			return nil
		case errors.Is(err, errMerge):
			f.unusable = t.at.cursor
			return err
		case err != nil:
			return err
		}
		f.committed(before, t.at, b)
		if f.caughtUp && f.cfg.Once {
			return nil
		}
	}
	return nil
}

// committed reports a batch that has moved the table from one progress to the next.
func (f *follower) committed(before, after progress, b batch) {
	after.lag = nil
	if !b.complete.IsZero() {
		f.caughtUp, after.lag = true, new(time.Since(b.complete))
	}
	// The first batch of a stream is empty, and does not show that the shards answer.
	if after.lag != nil || len(b.entities) > 0 {
		f.failures.end(f.log)
		f.status.succeed(len(b.entities))
	}
	f.status.set(after)
	if before.copying {
		f.copied.Add(int64(len(b.entities)))
	}
	if before.copying && !after.copying {
		f.log.Info("the copy is complete")
	}
	if before.problems == 0 && after.problems > 0 {
		f.log.Warn("some values cannot be stored: see the table " + f.db.name("_problems"))
	}
}

// standBy waits for as long as another mirror moves the cursor, and reports that one's progress as its own.
func (f *follower) standBy(ctx context.Context, t *table) error {
	f.log.Info("another process writes this table: standing by")
	f.failures.end(f.log)
	f.status.succeed(0)
	for moved := time.Now(); time.Since(moved) < takeoverAfter && pause.For(ctx, takeoverAfter/10); {
		reading, cancel := context.WithTimeout(ctx, statementTimeout)
		at, err := t.read(reading, f.db.pool, "")
		cancel()
		if err != nil {
			return err
		}
		if at.revision != t.at.revision {
			moved = time.Now()
		}
		t.at = at
		f.status.set(at)
		if f.cfg.Once && !at.copying && at.fingerprint == t.kind.fingerprint && at.lag != nil && *at.lag < time.Since(f.began) {
			f.caughtUp = true
			break
		}
	}
	return nil
}

package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"writ/actors/apps/stored"
	"writ/base/model"
	"writ/base/syncutil"
	"writ/internal/services/query"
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
	// refused is the number of rows that PostgreSQL refuses.
	refused int64
	// omitted has the names of the tables and of the journals that were logged last. Only the supervisor uses it.
	omitted [2]string
}

// run follows the kind until ctx ends, or with Once until the table has caught up.
func (f *follower) run(ctx context.Context) error {
	for !f.caughtUp || !f.cfg.Once {
		err := errRemoved
		if k := f.kind.Load(); k != nil {
			t := &table{db: f.db, kind: k, log: f.log, retries: retries{eager: f.cfg.Once}}
			err = f.follow(ctx, t)
			if errors.Is(err, errConflict) {
				err = f.standBy(ctx, t)
			} else if errors.Is(err, errOwned) {
				f.status.note(0, err)
				err = f.db.awaitAbandoned(ctx, k.origin, []string{f.name})
			}
			err = t.explain(ctx, err)
		}
		if ctx.Err() != nil {
			return nil //nolint:nilerr // it was stopped
		}
		if err == nil {
			continue
		}
		f.status.fail(err)
		if !errors.Is(err, errOwned) && !errors.Is(err, errUnresumed) { // the row is the other mirror's
			f.db.noteError(ctx, f.name, err)
		}
		if errors.Is(err, errTaken) && (f.cfg.Once || (!f.failures.worked && f.allFailWith(errTaken))) {
			return err
		}
		if err := f.failures.await(ctx, err, f.log, f.cfg); err != nil {
			return err
		}
	}
	return nil
}

// noteOmissions logs which data of the entities the table lacks, whenever that changes.
func (f *follower) noteOmissions(k *kind) {
	tables, journals := strings.Join(k.tables, ","), strings.Join(k.journals, ",")
	if omitted := [...]string{tables, journals}; omitted != f.omitted {
		f.omitted = omitted
		f.log.Info("the mirror has only the states, and leaves out the entities' tables and journals", slog.String("tables", tables), slog.String("journals", journals))
	}
}

func (f *follower) conn() grpc.ClientConnInterface { return f.nodes[f.node%len(f.nodes)] }

// firstCursor returns the cursor at which a copy begins, unless the node is not of the cluster that was described.
func (f *follower) firstCursor(ctx context.Context, from origin) (string, error) {
	cursor, err := firstCursor(ctx, f.conn(), f.name)
	if id := query.ClusterOf(cursor); err == nil && id != from.id() {
		err = fmt.Errorf("a node in --addr belongs to the cluster %s, and not to %s", id, from.id())
	}
	if err != nil {
		f.node++
	}
	return cursor, err
}

// follow commits the batches of one stream. It returns nil if the table should be opened again.
func (f *follower) follow(ctx context.Context, t *table) error {
	unusable := f.unusable
	f.unusable = "" // after a failure, another node may accept it
	if err := t.open(ctx, unusable, func(ctx context.Context) (string, error) { return f.firstCursor(ctx, t.kind.origin) }); err != nil {
		return err
	}
	f.status.set(t.at)
	states := converter{t.kind.state, stored.Types{Types: f.types, History: t.kind.history, Kind: f.name}, t.at.layout.Columns}
	tokens := f.cfg.Cluster.Tokens()
	token := tokens.Latest()
	streaming, end := context.WithCancel(ctx)
	changes := openStream(streaming, f.conn(), f.name, t.at.cursor)
	defer changes.wait()
	defer end()
	for opened := time.Now(); f.kind.Load() == t.kind && (t.at.copying || time.Since(opened) < maxStreamAge); {
		b, err := changes.next()
		if err != nil && adminclient.ReasonOf(status.Convert(err)) == string(model.Expired) {
			f.log.Warn("the cluster has refused the cursor", slog.Any("error", err))
			f.unusable = t.at.cursor
			return nil
		}
		if status.Code(err) == codes.Unauthenticated && tokens.Renewed(ctx, token) {
			return nil
		}
		if err != nil {
			f.node++ // this node may be cut off from the others
			return err
		}
		before := t.at
		switch err := t.commit(ctx, b, states); {
		case errors.Is(err, errGap), errors.Is(err, errDamaged):
			return nil
		case err != nil:
			return err
		}
		f.committed(before, t.at, b)
		if f.caughtUp && f.cfg.Once {
			return nil
		}
		if obstacle := t.obstacle(); obstacle != nil && (!b.complete.IsZero() || !t.at.copying) {
			if err := f.failures.note(obstacle, f.log, f.cfg); err != nil {
				return err
			}
		}
		if tokens.Latest() != token && (len(b.entities) > 0 || !b.complete.IsZero()) { // each stream must make progress
			return nil
		}
		if t.isUnaltered() {
			if blocked, err := t.stillBlocked(ctx); !blocked {
				return err
			}
		}
	}
	return nil
}

// committed reports a batch that has moved the table from one progress to the next.
func (f *follower) committed(before, after progress, b batch) {
	f.caughtUp = f.caughtUp || after.lag != nil
	f.refused = after.marks.Refused
	switch {
	case after.failure != "":
		f.status.note(len(b.entities), errors.New(after.failure))
	case after.lag != nil || len(b.entities) > 0: // the first batch of a stream is empty, and does not show that the shards answer
		f.failures.end(f.log)
		f.status.note(len(b.entities), nil)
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

// standBy waits for as long as another mirror moves the cursor, and reports that one's progress and errors
// as its own.
func (f *follower) standBy(ctx context.Context, t *table) error {
	f.log.Info("another process writes this table: standing by")
	f.failures.worked = true
	for moved := time.Now(); time.Since(moved) < takeoverAfter && syncutil.Sleep(ctx, takeoverAfter/10); {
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
		if t.kind.origin.isForeign(at.cursor) {
			at.failure = owned(t.kind.origin, at.cursor).Error()
		}
		if at.failure != "" {
			err := errors.New(at.failure)
			f.status.note(0, err)
			if err := f.failures.note(err, f.log, f.cfg); err != nil {
				return err
			}
			continue
		}
		f.failures.end(f.log)
		f.status.note(0, nil)
		if f.cfg.Once && !at.copying && at.fingerprint == t.kind.fingerprint && at.lag != nil && *at.lag < time.Since(f.began) {
			f.caughtUp = true
			break
		}
	}
	return nil
}

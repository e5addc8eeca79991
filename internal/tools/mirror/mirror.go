package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"writ/base/syncutil"
	"writ/internal/tools/adminclient"
)

const (
	// describeEvery is how often the cluster is asked for its kinds.
	describeEvery   = 2 * time.Second
	describeTimeout = 15 * time.Second
)

// Config says what is mirrored, and where.
type Config struct {
	Cluster *adminclient.Cluster
	// URL names the database, and Schema the schema of the tables in it.
	URL, Schema string
	// Kinds is empty for all kinds that the token may read, including those that are deployed later.
	Kinds []string
	// Once stops when all tables have caught up, or when one has failed for the time Timeout.
	Once    bool
	Timeout time.Duration
	// MaxLag is the lag above which the mirror is not ready.
	MaxLag time.Duration
	Logger *slog.Logger
}

// Mirror keeps the tables of one schema up to date.
type Mirror struct {
	*Status
	cfg    Config
	db     *database
	nodes  []grpc.ClientConnInterface
	began  time.Time
	copied atomic.Int64

	followers map[string]*follower
	// admitted is the id of the cluster that was last found to be that of the tables.
	admitted string
	// others has the kinds whose tables belong to an unrelated cluster.
	others []string
}

// New returns a mirror that has not connected yet.
func New(cfg Config) *Mirror {
	return &Mirror{Status: NewStatus(cfg.MaxLag), cfg: cfg, followers: map[string]*follower{}}
}

// Copied returns the number of entities that copies have read so far. It is safe for concurrent use.
func (m *Mirror) Copied() int64 { return m.copied.Load() }

// Run mirrors until ctx ends. It fails only if the setup is wrong from the start, or if Config.Once cannot finish.
func (m *Mirror) Run(ctx context.Context) (err error) {
	m.began = time.Now()
	if m.db, err = openDatabase(ctx, m.cfg.URL, m.cfg.Schema); err != nil {
		return err
	}
	defer m.db.pool.Close()
	group, running := &errgroup.Group{}, ctx // with Once, a table that fails lets the others catch up
	if !m.cfg.Once {
		group, running = errgroup.WithContext(ctx)
	}
	group.Go(func() error { return m.supervise(running, group) })
	err = group.Wait()
	if err == nil && m.cfg.Once {
		err = m.retryRefused(ctx)
	}
	if err == nil && m.cfg.Once && ctx.Err() != nil {
		return errors.New("stopped before all tables had caught up: the next run continues from here")
	}
	return err
}

// retryRefused runs the followers with refused rows again, for as long as that helps. A foreign key can refuse a row
// until another table has caught up.
func (m *Mirror) retryRefused(ctx context.Context) error {
	for helped := len(m.followers) > 1; helped; {
		helped = false
		for _, f := range m.followers {
			before := f.refused
			f.caughtUp = before == 0
			if err := f.run(ctx); err != nil {
				return fmt.Errorf("kind %s: %w", f.name, err)
			}
			helped = helped || f.refused < before
		}
	}
	return nil
}

// supervise keeps a follower running for each kind, and tells it of deploys.
func (m *Mirror) supervise(ctx context.Context, group *errgroup.Group) error {
	var failed failures
	for ctx.Err() == nil {
		kinds, err := m.describe(ctx, !failed.worked)
		if err == nil {
			err = m.admit(ctx, kinds)
		}
		if err != nil {
			m.setClusterError(err)
		}
		if err != nil && ctx.Err() == nil {
			if err := failed.await(ctx, err, m.cfg.Logger, m.cfg); err != nil {
				return err
			}
		}
		if err != nil {
			continue
		}
		var added []*follower
		for name, k := range kinds {
			f := m.followers[name]
			if f == nil {
				f = m.newFollower(ctx, name, failed.worked)
				added = append(added, f)
			}
			if old := f.kind.Load(); old == nil || !old.fillsLike(k) {
				f.kind.Store(k)
			}
			f.noteOmissions(k)
		}
		// Only now does the status know all tables.
		m.setClusterError(nil)
		for _, f := range added {
			f.start(ctx, group)
		}
		for name, f := range m.followers {
			switch {
			case kinds[name] != nil:
			case len(m.cfg.Kinds) > 0:
				f.kind.Store(nil)
			default:
				f.log.Warn("the table stays as it is", slog.Any("reason", errRemoved))
				f.stop()
				m.db.noteError(ctx, name, errRemoved)
				m.remove(name)
				delete(m.followers, name)
			}
		}
		failed.end(m.cfg.Logger)
		if m.cfg.Once {
			break
		}
		syncutil.Sleep(ctx, describeEvery)
	}
	return nil
}

// describe returns the chosen kinds. The first time, they must all exist.
func (m *Mirror) describe(ctx context.Context, first bool) (kinds map[string]*kind, err error) {
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	if m.nodes == nil {
		if m.nodes, err = m.cfg.Cluster.Conns(ctx, adminclient.AnswersReflection); err != nil {
			return nil, err
		}
	}
	kinds, err = describeKinds(ctx, m.nodes[0])
	if err != nil || len(m.cfg.Kinds) == 0 {
		return kinds, err
	}
	for _, name := range m.cfg.Kinds {
		if first && kinds[name] == nil {
			return nil, &setupError{fmt.Errorf("the cluster has no kind %q that the token may read; it has: %s", name, strings.Join(slices.Sorted(maps.Keys(kinds)), ", "))}
		}
	}
	maps.DeleteFunc(kinds, func(name string, _ *kind) bool { return !slices.Contains(m.cfg.Kinds, name) })
	return kinds, nil
}

// admit refuses a cluster as a whole, before any follower writes, if the schema belongs to another one. In a shared
// schema, it removes the other cluster's kinds, unless the configuration names them.
func (m *Mirror) admit(ctx context.Context, kinds map[string]*kind) error {
	names := slices.Sorted(maps.Keys(kinds))
	if len(names) == 0 {
		return nil
	}
	from := kinds[names[0]].origin
	if from.id() == m.admitted {
		_ = m.db.heartbeat(ctx, from, names) // the followers report the errors of PostgreSQL
		if len(m.others) == 0 {
			return nil
		}
	}
	others, err := m.db.admit(ctx, from, names)
	if err != nil {
		return err
	}
	if len(others) > 0 && !slices.Equal(others, m.others) {
		m.cfg.Logger.Warn("an unrelated cluster shares the schema, and keeps its tables: give each cluster its own --schema", slog.String("kinds", strings.Join(others, ",")))
	}
	m.admitted = from.id()
	m.others = others
	if len(m.cfg.Kinds) == 0 {
		maps.DeleteFunc(kinds, func(name string, _ *kind) bool { return slices.Contains(others, name) })
	}
	return nil
}

// newFollower adds the follower of a kind. One that starts late never ends the process, so that the others continue.
func (m *Mirror) newFollower(ctx context.Context, name string, late bool) *follower {
	m.followers[name] = &follower{
		Mirror: m, name: name, log: m.cfg.Logger.With(slog.String("kind", name)),
		types: m.cfg.Cluster.Schemas(ctx).Of(name), status: m.add(name), failures: failures{worked: late},
	}
	return m.followers[name]
}

func (f *follower) start(ctx context.Context, group *errgroup.Group) {
	ctx, f.stop = context.WithCancel(ctx)
	group.Go(func() error {
		defer f.stop()
		if err := f.run(ctx); err != nil {
			return fmt.Errorf("kind %s: %w", f.name, err)
		}
		return nil
	})
}

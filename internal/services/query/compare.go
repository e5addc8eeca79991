package query

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"writ/base/model"
	"writ/base/system"
	"writ/base/task"
)

// comparedFile is the name of the file in the data directory that holds a [comparedShards].
const comparedFile = "indexes.json"

// comparedShards lists the shards in which a node has compared all stored index values with its binary's functions.
type comparedShards struct {
	Build  string   `json:"build"`
	Shards []uint32 `json:"shards"`
}

// comparisons keeps a node's [comparedShards], so that a restart with the same binary reads no entities.
type comparisons struct {
	path string

	mu       sync.Mutex
	compared comparedShards
}

func loadComparisons(dir, build string) *comparisons {
	c := &comparisons{path: filepath.Join(dir, comparedFile)}
	// A file that cannot be read only makes the node compare again.
	if data, err := os.ReadFile(c.path); err != nil || json.Unmarshal(data, &c.compared) != nil || c.compared.Build != build {
		c.compared = comparedShards{Build: build}
		_ = os.Remove(c.path) // it must not count again after a rollback
	}
	return c
}

func (c *comparisons) has(shard uint32) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Contains(c.compared.Shards, shard)
}

func (c *comparisons) add(shard uint32) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.compared.Shards = append(c.compared.Shards, shard)
	data, err := json.Marshal(c.compared)
	if err != nil {
		return err
	}
	return system.WriteFileSynced(c.path, data, 0o640)
}

func (c *comparisons) forget() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.compared.Shards) == 0 {
		return nil
	}
	c.compared.Shards = nil
	if err := os.Remove(c.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// RunComparisons corrects the values of index functions that have changed without a new revision, until the context
// ends. Only a new binary can change a function, so a node reads each shard that it leads once per binary.
//
// It waits until all running nodes have that binary, which alike reports. Before that, leaders with different
// functions would undo each other's work. Whenever a node with another binary appears, it may store values of its own,
// so all shards are compared again afterwards.
func (s *Service) RunComparisons(ctx context.Context, dir, build string, alike func() bool) {
	done := loadComparisons(dir, build)
	if !slices.ContainsFunc(s.cfg.Registry.Kinds(), func(kind string) bool { return mayComputeIndexes(s.cfg.Registry.Kind(kind)) }) {
		return
	}
	due := func() []uint32 {
		if alike() {
			return slices.DeleteFunc(s.led(), done.has)
		}
		if err := done.forget(); err != nil {
			s.cfg.Logger.Warn("cannot record that the indexes must be compared again", slog.Any("error", err))
		}
		return nil
	}
	task.ForEach(ctx, checkInterval, s.compareDue, due, func(ctx context.Context, shard uint32, wake <-chan struct{}) {
		task.Run(ctx, s.tasks, task.Task[*builder]{
			Name: indexTask, Subject: slog.Uint64("shard", uint64(shard)), Wake: wake,
			Step: func(ctx context.Context, b *builder) (*builder, task.Result, error) {
				r := s.cfg.Replica(shard)
				if r.Leadership == nil {
					return nil, task.Result{Done: true}, nil
				}
				if b == nil || b.Leadership != r.Leadership {
					b = &builder{Service: s, Replica: r, shard: shard}
				}
				result, err := b.compare(ctx)
				if result.Done && ctx.Err() == nil {
					err = done.add(shard)
				}
				return b, result, err
			},
		})
	})
}

// mayComputeIndexes reports whether a kind, which may be nil, is compiled and has indexes. A worker's kind has no functions.
func mayComputeIndexes(def *model.Definition) bool {
	return def != nil && def.App == "" && len(def.Indexes()) > 0
}

// compare corrects one page of entities.
func (b *builder) compare(ctx context.Context) (result task.Result, err error) {
	if err := b.indexing.Acquire(ctx, 1); err != nil {
		return result, err
	}
	defer b.indexing.Release(1)
	if !b.planned {
		for n := range b.Store.AllIndexStats {
			def := b.cfg.Registry.Kind(n.Kind)
			if !mayComputeIndexes(def) {
				continue
			}
			if missing, _, removed := b.indexWork(def, n); missing || removed { // Run's work comes first
				b.walks = nil
				return task.Result{Rest: checkInterval}, nil
			}
			b.walks = append(b.walks, walk{def: def, tenant: n.Tenant, compares: true})
		}
		b.planned = true
	}
	if len(b.walks) > 0 {
		b.walks[0].hidden = b.hidden(b.walks[0].def.Name())
		result, err = b.reindexPage(ctx)
	}
	result.Done = len(b.walks) == 0
	return result, err
}

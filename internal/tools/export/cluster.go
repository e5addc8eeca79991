package export

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"writ/actors/apps/stored"
	"writ/actors/client"
	"writ/actors/entity"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

const (
	// pageSize is the number of entities or entries that one call asks for. Nodes also bound a page's bytes.
	pageSize = 1000
	// maxReaders is the number of entities whose tables and journals are read at the same time.
	maxReaders = 8
	// countAfter is how long an export runs before it asks for the number of entities, to report its progress.
	countAfter = time.Second
)

// Cluster is a running cluster to export from.
type Cluster struct {
	Client *client.Client
	// Schemas describes the cluster's kinds, by name.
	Schemas map[string]*nodev1.KindSchema
	// CountStored counts the stored data of all tenants.
	CountStored func(ctx context.Context, kind string) (*nodev1.KindStorage, error)
	// Timeout bounds the retries of each call.
	Timeout time.Duration
}

// item is a line of the export that has not been written yet, with the protobuf message that becomes the
// line's value.
type item struct {
	line    Line
	message proto.Message
}

// clusterReader reads a cluster's data for an export, and sends it, one item per output line, to the
// goroutine that writes the export.
type clusterReader struct {
	Cluster
	sel   Selection
	items chan item
	// lastTable is the name of a table that a recent entity had.
	lastTable atomic.Value

	began    time.Time
	progress func(done, total int)
	done     int
	total    func() int
}

// FromCluster exports the data of the tenant that the client acts for. It uses sel.Tenant only to label the
// lines. The lines of one table or journal are in order, but those of different entities are interleaved.
func FromCluster(ctx context.Context, from Cluster, sel Selection, w *Writer) error {
	kinds := slices.Sorted(maps.Keys(from.Schemas))
	for _, kind := range sel.Kinds {
		if from.Schemas[kind] == nil {
			return fmt.Errorf("the cluster has no kind %q; it has: %s", kind, strings.Join(kinds, ", "))
		}
	}
	kinds = slices.DeleteFunc(kinds, func(kind string) bool { return !sel.HasKind(kind) })
	group, ctx := errgroup.WithContext(ctx)
	r := &clusterReader{Cluster: from, sel: sel, items: make(chan item, maxReaders), began: time.Now(), progress: w.Progress}
	r.total = sync.OnceValue(func() int { return r.count(ctx, kinds) })
	r.progress(0, 0)
	group.Go(func() error {
		defer close(r.items)
		for _, kind := range kinds {
			if err := r.kind(ctx, kind); err != nil {
				return fmt.Errorf("kind %q: %w", kind, err)
			}
		}
		return nil
	})
	group.Go(func() error {
		for it := range r.items {
			if err := w.write(it.line, it.message); err != nil {
				return err
			}
		}
		return nil
	})
	return group.Wait()
}

// HasNone reports whether the client's tenant is known to have no entities of a kind. An error is no evidence.
func HasNone(ctx context.Context, cl *client.Client, kind string) bool {
	page, err := client.ListPage(ctx, cl, entity.Name[proto.Message](kind), client.ListOptions{PageSize: 1})
	for err == nil && len(page.Entities) == 0 && page.Next != "" {
		page, err = client.ListPage(ctx, cl, entity.Name[proto.Message](kind), client.ListOptions{PageSize: 1, PageToken: page.Next})
	}
	return err == nil && len(page.Entities) == 0
}

func (r *clusterReader) send(ctx context.Context, l Line, m proto.Message) error {
	select {
	case r.items <- item{l, m}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (r *clusterReader) kind(ctx context.Context, kind string) error {
	ctx, stop := context.WithCancel(ctx)
	var counting sync.WaitGroup
	defer counting.Wait()
	defer stop()
	// Asking each entity for its tables takes most of the time, so stop asking once the kind is known to have none. The
	// export does not wait for that count, because other tenants may have far more entities.
	var noTables atomic.Bool
	count := sync.OnceFunc(func() { counting.Go(func() { noTables.Store(r.hasNoTables(ctx, kind)) }) })
	for token, more := "", true; more; more = token != "" {
		call, cancel := context.WithTimeout(ctx, r.Timeout)
		page, err := client.ListPage(call, r.Client, entity.Name[proto.Message](kind),
			client.ListOptions{States: r.sel.States, PageToken: token, PageSize: pageSize})
		cancel()
		if err != nil {
			return err
		}
		if r.sel.Tables && page.Next != "" {
			count()
		}
		readers, ctx := errgroup.WithContext(ctx)
		readers.SetLimit(maxReaders)
		for _, e := range page.Entities {
			readers.Go(func() error {
				if err := r.entity(ctx, Line{Tenant: r.sel.Tenant, Kind: kind, ID: e.ID}, e, r.sel.Tables && !noTables.Load()); err != nil {
					return fmt.Errorf("entity %q: %w", e.ID, err)
				}
				return nil
			})
		}
		if err := readers.Wait(); err != nil {
			return err
		}
		token = page.Next
		r.done += len(page.Entities)
		if time.Since(r.began) >= countAfter {
			r.progress(r.done, r.total())
		}
	}
	return nil
}

// hasNoTables reports whether no entity of a kind has a table. An error is no evidence.
func (r *clusterReader) hasNoTables(ctx context.Context, kind string) bool {
	counted, err := r.CountStored(ctx, kind)
	return err == nil && len(counted.GetStates()) > 0 && len(counted.GetTables()) == 0
}

// count returns the number of entities of some kinds, which the nodes know without reading them. It returns 0 after
// an error, because the export can go on without that number.
func (r *clusterReader) count(ctx context.Context, kinds []string) (total int) {
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	for _, kind := range kinds {
		counted, err := client.Count(ctx, r.Client, entity.Name[proto.Message](kind))
		if err != nil {
			return 0
		}
		total += int(counted.Entities)
	}
	return total
}

func (r *clusterReader) entity(ctx context.Context, name Line, e client.Entity[proto.Message], tables bool) error {
	if r.sel.States {
		l := name
		l.Part, l.Version = PartState, e.Version
		if err := r.send(ctx, l, e.State); err != nil {
			return err
		}
	}
	if tables {
		if err := r.tables(ctx, name); err != nil {
			return err
		}
	}
	if !r.sel.Journals {
		return nil
	}
	for _, name.Journal = range slices.Sorted(maps.Keys(r.Schemas[name.Kind].GetJournals())) {
		if err := r.journal(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// tables exports an entity's tables. The call that asks for their names also reads the table that the previous entity
// had, so that most entities with one small table need no second call.
func (r *clusterReader) tables(ctx context.Context, l Line) error {
	show := func(table, from string) (*writv1.ShowResponse, error) {
		call, cancel := context.WithTimeout(ctx, r.Timeout)
		defer cancel()
		return r.Client.Show(call, l.Kind, l.ID, client.ShowOptions{Limit: pageSize, Table: table, From: from})
	}
	guess, _ := r.lastTable.Load().(string)
	first, err := show(guess, "")
	if err != nil {
		return err
	}
	if slices.Contains(first.GetMore(), "tables") {
		return fmt.Errorf("it has more than %d tables, which only an export from a backup can read", pageSize)
	}
	if names := first.GetTables(); len(names) > 0 && !slices.Contains(names, guess) {
		r.lastTable.Store(names[0])
	}
	l.Part = PartTable
	for _, l.Table = range first.GetTables() {
		for from, more := "", true; more; {
			page := first
			if l.Table != guess || from != "" {
				if page, err = show(l.Table, from); err != nil {
					return err
				}
			}
			for _, e := range page.GetEntries() {
				l.Key = stored.KeyText(e.GetKey())
				if err := r.send(ctx, l, e.GetValue()); err != nil {
					return err
				}
			}
			from, more = string(page.GetNextKey()), slices.Contains(page.GetMore(), "entries")
		}
	}
	return nil
}

func (r *clusterReader) journal(ctx context.Context, l Line) error {
	l.Part = PartJournal
	journal := entity.NewJournal[proto.Message](entity.Name[proto.Message](l.Kind), l.Journal)
	for cursor, more := "", true; more; {
		call, cancel := context.WithTimeout(ctx, r.Timeout)
		page, err := client.ReadJournalPage(call, r.Client, journal, l.ID, client.JournalOptions{Cursor: cursor, PageSize: pageSize})
		cancel()
		if e, ok := errors.AsType[*client.Error](err); ok && e.Reason == client.ReasonExpired && cursor != "" {
			// Start again at the oldest remaining entry, because retention or a deletion has removed the
			// entries at the cursor.
			cursor = ""
			continue
		}
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if e.Sequence <= l.Sequence {
				continue
			}
			l.Sequence, l.Time, l.Version = e.Sequence, e.Time, e.Version
			if err := r.send(ctx, l, e.Event); err != nil {
				return err
			}
		}
		cursor, more = page.Cursor, page.More()
	}
	return nil
}

package actors

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/tidwall/btree"
	"google.golang.org/protobuf/proto"

	"writ/actors/entity"
	"writ/internal/format"
	recordv1 "writ/proto/writ/record/v1"
)

// pendingEntries are an entity's tables as its commits in flight leave them. The store may
// have applied any number of these commits already: each key that they touch is hidden here.
type pendingEntries struct {
	byKey btree.Map[string, pendingEntry]
	// dropped is the version of the last deletion of the entity. Until that is committed,
	// nothing in the store counts.
	dropped uint64
}

type pendingEntry struct {
	entry *entity.Entry
	by    uint64 // version that the commit leads to
}

func (p *pendingEntries) First(from, to string) (first *entity.Entry, _ error) {
	p.byKey.Ascend(from, func(key string, e pendingEntry) bool {
		if key < to {
			first = e.entry
		}
		return false
	})
	return first, nil
}

// currentTables are the tables as the next message finds them.
type currentTables struct{ a *activation }

func (t currentTables) First(from, to string) (*entity.Entry, error) {
	switch pending := t.a.entries; {
	case pending == nil:
		return storedTables(t).First(from, to)
	case pending.dropped > t.a.committed.version:
		return entity.FirstOver(pending, nil, from, to)
	default:
		return entity.FirstOver(pending, storedTables(t), from, to)
	}
}

type storedTables struct{ a *activation }

func (t storedTables) First(from, to string) (*entity.Entry, error) {
	e, err := t.a.shard.store.FirstEntry(t.a.ref, from, to)
	return e, t.a.rt.unreadTable(t.a.ref, err)
}

// unreadTable is the answer when the store fails; nil stays nil.
func (r *Runtime) unreadTable(ref entity.Ref, err error) error {
	if err == nil || entity.ReasonOf(err) != "" {
		return err
	}
	r.log.Error("cannot read a table", slog.String("entity", ref.String()), errAttr(err))
	return r.errUnread(err)
}

// composeEntries adds to a commit what a handler did to tables.
func (a *activation) composeEntries(commit *recordv1.Commit, d *decision) error {
	limits := &a.rt.cfg.Limits
	switch {
	case d.deleted: // Apply drops them
		return a.droppable()
	case len(d.entries) == 0:
		return nil
	case len(d.entries) > limits.Entries:
		return entity.TooMany("changed entries of tables", limitName("Entries"), len(d.entries), limits.Entries)
	case a.rt.cfg.Format() < format.Tables:
		return errOldFormat("tables")
	}
	for _, e := range d.entries {
		if len(e.Data) > limits.State {
			return tooLarge("entry of a table", "State", len(e.Data), limits.State)
		}
		m := &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: []byte(e.Key), Delete: e.Type == ""}
		if !m.GetDelete() {
			m.Value = &recordv1.Payload{Type: e.Type, Schema: a.def.Schema(), Data: e.Data}
		}
		commit.Mutations = append(commit.Mutations, m)
	}
	return nil
}

func errOldFormat(what string) error {
	return entity.Errorf(entity.NotExecuted, `%s need format %d: upgrade all nodes, then run "writ cluster upgrade"`, what, format.Tables)
}

// droppable bounds what a deletion costs every replica in one step. Entries in flight are not
// counted: the limits of the leadership bound those.
func (a *activation) droppable() error {
	most := a.rt.cfg.Limits.DroppedEntries
	n, err := a.shard.store.CountEntries(a.ref, most+1)
	if n > most {
		return entity.TooMany("entries to delete with their entity (delete some first), at least", limitName("DroppedEntries"), n, most)
	}
	return a.rt.unreadTable(a.ref, err)
}

// proposedEntries lets the next message find the tables as they will be.
func (a *activation) proposedEntries(p *proposal) {
	if p.commit.GetTombstone() {
		a.entries = &pendingEntries{dropped: p.after.version}
	}
	for _, m := range p.commit.GetMutations() {
		if m.GetBucket() != recordv1.Bucket_TABLES {
			continue
		}
		if a.entries == nil {
			a.entries = &pendingEntries{}
		}
		e := &entity.Entry{Key: string(m.GetSubkey()), Type: m.GetValue().GetType(), Data: m.GetValue().GetData()}
		a.entries.byKey.Set(e.Key, pendingEntry{e, p.after.version})
	}
}

// committedEntries forgets what the store has now.
func (a *activation) committedEntries(p *proposal) {
	if a.entries == nil {
		return
	}
	for _, m := range p.commit.GetMutations() {
		key := string(m.GetSubkey())
		if e, _ := a.entries.byKey.Get(key); m.GetBucket() == recordv1.Bucket_TABLES && e.by <= p.after.version {
			a.entries.byKey.Delete(key)
		}
	}
}

// errUnpinned ends the first run of a query that turns out to read a table. So other queries
// never pay for a pinned view.
var errUnpinned = errors.New("the query needs tables")

type unpinnedTables struct{}

func (unpinnedTables) First(string, string) (*entity.Entry, error) { return nil, errUnpinned }

type pinnedTables struct {
	q       *query
	entries entity.Entries
}

func (t pinnedTables) First(from, to string) (*entity.Entry, error) {
	e, err := t.entries.First(from, to)
	return e, t.q.rt.unreadTable(t.q.ref, err)
}

// maxPin is for how long a query may read tables: a file that must grow waits for it.
const maxPin = 2 * time.Second

// runPinned runs a query on state and tables of one version. The store has all that the
// activation knew to be committed, so a linearizable read stays one.
func (q *query) runPinned(least uint64) (result proto.Message, version uint64, err error) {
	s := q.rt.shard(q.shard)
	if s == nil {
		return nil, 0, q.rt.errNoReplica(q.shard)
	}
	ctx, cancel := context.WithTimeoutCause(context.Background(), maxPin,
		entity.Errorf(entity.TooLarge, "the query has read tables for more than %v: paginate its result", maxPin))
	defer cancel()
	rec, entries, err := s.store.PinEntity(ctx, q.ref)
	state, undecoded := decodeState(q.rt.cfg.Registry.Kind(q.ref.Kind), rec)
	if err := cmp.Or(err, undecoded); err != nil {
		return nil, 0, q.rt.unreadTable(q.ref, err)
	}
	if state.version < least { // the replica was replaced meanwhile
		return nil, 0, versionNotReached(state.version, least)
	}
	result, err = q.run(state.state, pinnedTables{q, entries})
	return result, state.version, err
}

package persistence_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"testing"

	"writ/base/format/former"
	"writ/base/model"
	recordv1 "writ/proto/writ/record/v1"
	"writ/sharding"
)

const largeTable = 5000

// withDeletedTable returns a store in which entity a was deleted with a large table. Entity b has one entry.
func withDeletedTable(t *testing.T, f uint32) *docs {
	t.Helper()
	d := newDocs(t, config(t), f)
	d.fillTable("a", largeTable, 10, func(i int) string { return fmt.Sprintf("k%05d", i) })
	d.fillTable("b", 1, 10, func(int) string { return "own" })
	flush(t, d.Store)
	r, c := d.commit(ref("a"))
	c.Mutations, c.Tombstone = nil, true
	d.must(r)
	return d
}

func (d *docs) storedEntries(id string) int {
	d.tb.Helper()
	n, err := d.CountEntries(ref(id), 2*largeTable)
	noError(d.tb, err)
	return n
}

// wantFirst checks the first key that each kind of reader finds in an entity's tables.
func (d *docs) wantFirst(id, want string) {
	d.tb.Helper()
	ctx, cancel := context.WithCancel(d.tb.Context())
	defer cancel()
	_, pinned, err := d.PinEntity(ctx, ref(id))
	noError(d.tb, err)
	direct, err := d.FirstEntry(ref(id), "", "z")
	noError(d.tb, err)
	queried, err := pinned.First("", "z")
	noError(d.tb, err)
	for _, e := range []*model.Entry{direct, queried} {
		if (e == nil) != (want == "") || e != nil && e.Key != want {
			d.tb.Fatalf("the first entry of %s is %v, want %q", id, e, want)
		}
	}
}

func (d *docs) wantDropped(want ...model.Ref) {
	d.tb.Helper()
	if got, err := d.DroppedEntities(10); err != nil || !slices.Equal(got, want) {
		d.tb.Fatalf("the dropped tables are those of %v, want %v: %v", got, want, err)
	}
}

func (d *docs) removeEntries(id string) {
	d.tb.Helper()
	d.must(d.purgeStep(&recordv1.Purge{Step: recordv1.Purge_REMOVE_ENTRIES, Entity: refOf(ref(id))}))
}

func TestLargeTableIsHiddenAtOnceAndRemovedInSteps(t *testing.T) {
	t.Parallel()
	d := withDeletedTable(t, newest)
	for step, before := 0, largeTable; ; step++ {
		left := d.storedEntries("a")
		if removed := before - left; removed < 1 || removed > 512 {
			t.Fatalf("step %d has removed %d entries", step, removed)
		}
		d.wantFirst("a", "")
		audit(t, d.Store)
		if left == 0 {
			break
		}
		d.wantDropped(ref("a"))
		if step%3 == 0 {
			noError(t, d.Close())
			d.reopen()
		}
		before = left
		d.removeEntries("a")
	}
	d.wantDropped()
	d.removeEntries("b")
	d.wantFirst("b", "own")
}

func TestWriteToADroppedTableRevivesNothing(t *testing.T) {
	t.Parallel()
	d := withDeletedTable(t, newest)
	d.putState("a", 10)
	d.wantFirst("a", "")
	d.must(d.entries("a", map[string][]byte{"k04000": {1}}))
	d.removeEntries("a") // the leader has proposed this step before it saw the write
	d.wantFirst("a", "k04000")
	d.wantDropped()
	if n := d.storedEntries("a"); n != 1 {
		t.Errorf("%d entries are stored", n)
	}
}

// Version 0.3.0 removes the whole table with the entity, and all replicas must do the same.
func TestTableGoesAtOnceBeforeFormat5(t *testing.T) {
	t.Parallel()
	d := withDeletedTable(t, former.DroppedTables-1)
	d.wantDropped()
	if n := d.storedEntries("a"); n != 0 {
		t.Errorf("%d entries are stored", n)
	}
}

func TestDroppedTableStaysHiddenInASplit(t *testing.T) {
	t.Parallel()
	d := newDocs(t, config(t), newest)
	const entities = 8
	for i := range entities {
		d.fillTable(strconv.Itoa(i), 600, 10, strconv.Itoa)
		r, c := d.commit(ref(strconv.Itoa(i)))
		c.Mutations, c.Tombstone = nil, true
		d.must(r)
	}
	found := 0
	for _, child := range halve(t, d.Store) {
		refs, err := child.DroppedEntities(entities)
		noError(t, err)
		for _, dropped := range refs {
			if !child.Range().Contains(sharding.Hash(dropped)) {
				t.Errorf("the marker of %v is in the wrong child", dropped)
			}
		}
		found += len(refs)
	}
	if found != entities {
		t.Errorf("the children have %d markers", found)
	}
}

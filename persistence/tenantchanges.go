package persistence

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// TenantKind selects the entities of one kind in several tenants.
type TenantKind struct {
	Kind string
	// Tenants is sorted, or empty for all tenants.
	Tenants []string
}

func (k TenantKind) hasTenant(tenant string) bool {
	_, listed := slices.BinarySearch(k.Tenants, tenant)
	return listed || len(k.Tenants) == 0
}

// hasKey reports whether an entity's key is selected.
func (k TenantKind) hasKey(key []byte) bool {
	tenant, rest := cutPart(key)
	kind, _ := cutPart(rest)
	return string(kind) == k.Kind && k.hasTenant(string(tenant))
}

// cutPart is like codec.CutPart for a valid key, without copying it into a string.
func cutPart(key []byte) (part, rest []byte) {
	size, n := binary.Uvarint(key)
	return key[n:][:size], key[n:][size:]
}

// TenantVisitor is a [Visitor] that also receives the entity's tenant.
type TenantVisitor func(tenant string, e Selected) bool

// TenantChanges is like [Store.Changes] for a kind in several tenants. It also reports a commit that has changed
// only an entity's version, as long as that commit is among the recent changes in memory.
func (s *Store) TenantChanges(of TenantKind, at *ChangePlace, visit TenantVisitor) (step Step, err error) {
	listAll := false
	err = s.read(func(v *shardfile.View) error {
		if err := s.resume(at); err != nil {
			return err
		}
		listAll = at.Then != 0 || at.Next < s.recent.first
		if listAll {
			return nil
		}
		return step.recentInTenants(v, &s.recent, of, at, visit)
	})
	if err != nil || !listAll {
		return step, err
	}
	err = s.readDetached(func(*shardfile.View) error { return s.resume(at) },
		func(v *shardfile.View) error { return step.scanTenants(v, of, at, visit) }, codec.StateBucket)
	return step, err
}

// scanTenants is like allChanged, for one tenant after the other.
func (st *Step) scanTenants(v *shardfile.View, of TenantKind, at *ChangePlace, visit TenantVisitor) error {
	v.ScanChanges(at.Next)
	if at.Then == 0 {
		at.Then = at.Seen + 1
	}
	wantsMore := true
	changed := func(e Selected) bool {
		wantsMore = e.Changed < at.Next || visit(at.Tenant, e)
		return wantsMore
	}
	for all := v.Cursor(codec.StateBucket, ""); wantsMore && !stepFull(v, st.Looked); st.Looked++ {
		if of.hasTenant(at.Tenant) {
			st.Last.ID = at.ID
			err := st.byID(v, codec.KindKey(at.Tenant, of.Kind), Selection{Deleted: true}, at.ID, changed)
			at.ID = st.Last.ID
			if err != nil || st.More {
				return err
			}
		}
		next, err := of.tenantAfter(all, at.Tenant)
		if err != nil {
			return err
		}
		if next == "" {
			st.endScan(at)
			return nil
		}
		at.Tenant, at.ID = next, ""
	}
	st.More = true
	return nil
}

// tenantAfter returns the next selected tenant in the order of the keys, or "" if there is none. It never returns
// another tenant, because the result becomes part of a client's cursor.
func (k TenantKind) tenantAfter(all *shardfile.Cursor, tenant string) (next string, err error) {
	after := string(codec.AppendPart(nil, tenant))
	if len(k.Tenants) == 0 && all.SeekPast(after) {
		next, _, err = codec.CutPart(all.Key())
		return strings.Clone(next), err
	}
	var lowest string
	for _, listed := range k.Tenants {
		if key := string(codec.AppendPart(nil, listed)); key > after && (next == "" || key < lowest) {
			next = listed
			lowest = key
		}
	}
	return next, nil
}

func (st *Step) recentInTenants(v *shardfile.View, r *recent, of TenantKind, at *ChangePlace, visit TenantVisitor) error {
	wantsMore := true
	visited := map[string]bool{}
	for number, raw := range r.from(at.Next) {
		if !of.hasKey(raw) || visited[string(raw)] {
			continue
		}
		at.Next = number // a read of the view can abandon the step
		st.More = !wantsMore || stepFull(v, st.Looked)
		if st.More {
			return nil
		}
		key := string(raw)
		tenant, rest := cutPart(raw)
		_, rest = cutPart(rest)
		id, _ := cutPart(rest)
		e, ok, err := selected(Place{ID: string(id)}, v.Get(codec.StateBucket, key).Value)
		st.Looked++
		if err != nil {
			return err
		}
		if ok && e.Changed <= number { // otherwise a later change reports the entity
			visited[key] = true
			wantsMore = visit(string(tenant), e)
		}
	}
	at.Next = at.Seen + 1
	return nil
}

// AwaitTenantChange is like [Store.AwaitChange], for [Store.TenantChanges]. A change of the kind in a tenant that
// is not selected also ends the wait.
func (s *Store) AwaitTenantChange(ctx context.Context, of TenantKind, at *ChangePlace) {
	s.awaitChange(ctx, of.Kind, of.hasKey, at)
}

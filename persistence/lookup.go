package persistence

import (
	"errors"
	"slices"

	"writ/base/model"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/shardfile"
)

// A list over several shards first merges their index entries, and then loads only the entities of its page.

// indexCursor returns a cursor that ends with the selected values. For a single value, it skips the runs that lack it.
func (sel Selection) indexCursor(v *shardfile.View, index string) *shardfile.Cursor {
	if sel.To == sel.From+"\x00" {
		return v.Cursor(codec.IndexesBucket, index+codec.ValueKey(sel.From))
	}
	c := v.Cursor(codec.IndexesBucket, index)
	if sel.To != "" {
		c.End = index + codec.ValueKey(sel.To)
	}
	return c
}

// SelectPlaces is like [Store.Select] for a selection with an index. It returns up to "limit" places, and reads no entity.
func (s *Store) SelectPlaces(sel Selection, after Place, limit int) (places []Place, step Step, err error) {
	kind := codec.KindKey(sel.Tenant, sel.Kind)
	sel.Stateless = true
	err = s.read(func(v *shardfile.View) error {
		n := s.machine.Stats.Kind(kind)
		if n == nil {
			return nil
		}
		places = places[:0]
		step = Step{Unindexed: n.Live - n.Indexed[sel.Index], Failed: n.Failed[sel.Index]}
		return step.byIndex(v, kind, sel, after, func(e Selected) bool {
			places = append(places, e.Place)
			return len(places) < limit
		})
	})
	return places, step, err
}

// ErrTooLarge is the error of [Store.VisitAt] for a record above its limit.
var ErrTooLarge = errors.New("the entity's record is too large")

// VisitAt passes the entity at a place of a selection's index to a visitor. It does nothing if the entity has left that
// place. The visitor gets the state only if withState is set, and the record may then have at most maxBytes.
func (s *Store) VisitAt(sel Selection, at Place, withState bool, maxBytes int, visit Visitor) error {
	key := codec.StateKey(model.Ref{Tenant: sel.Tenant, Kind: sel.Kind, ID: at.ID})
	return s.read(func(v *shardfile.View) (err error) {
		var e Selected
		switch found := v.Probe(codec.StateBucket, key); {
		case !withState:
			head := v.EntityHead(found)
			e = Selected{Place: at, Version: head.Version, Deleted: head.Deleted, Indexed: head.Indexed, Changed: head.Changed}
		case found.Size() > int64(maxBytes):
			return ErrTooLarge
		default:
			e, _, err = selected(at, v.Load(found).Value)
		}
		if err != nil || e.Deleted {
			return err
		}
		values, err := codec.ParseIndexed(e.Indexed)
		if slices.Contains(values, codec.IndexValue{Index: sel.Index, Value: at.Value}) {
			visit(e)
		}
		return err
	})
}

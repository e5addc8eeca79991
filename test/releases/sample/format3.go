package sample

import "writ/actors/entity"

func init() { later = append(later, shelf) } //nolint:gochecknoinits // see later

// shelf keeps its items in a table, and is indexed by the last one.
func shelf() entity.Definer {
	const items entity.Table[*text] = "items"
	k := entity.NewKind[*text]("shelf")
	entity.Handle(k, func(c *entity.Context, s, item *text) (*text, error) {
		items.Put(c, item.GetReference(), item)
		s.Reference = item.GetReference()
		return s, nil
	})
	entity.Handle(k, remove)
	entity.Index(k, "last", (*text).GetReference)
	return k
}

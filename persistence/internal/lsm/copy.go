package lsm

import (
	bolt "go.etcd.io/bbolt"

	"writ/persistence/internal/extent"
	"writ/persistence/internal/layout"
)

// copyBytes is the size of the extents at which a copy commits.
const copyBytes = 8 << 20

// copier writes extents to another file.
type copier struct {
	db        *bolt.DB
	sum       uint64
	unwritten []unwritten
	bytes     int
	written   func() error
}

func (w *copier) add(e *extent.Extent, content, descriptor []byte) error {
	w.unwritten = append(w.unwritten, unwritten{extent: &extent.Extent{ID: e.ID}, content: content, descriptor: descriptor})
	w.bytes += len(content)
	if w.bytes < copyBytes {
		return nil
	}
	return w.commit(func(*extent.Tx) error { return nil })
}

// Copy is like [Catalog.Verify], and also writes the extents in use to an empty bbolt file, with the catalog and the
// given headers. It calls "written" after each transaction. The error is one of the copy, not of the original.
func (c *Catalog) Copy(disk layout.Disk, recount *layout.Recount, to *bolt.DB, meta *layout.Meta, written func() error) error {
	to.NoFreelistSync = false
	w := &copier{db: to, written: written}
	if err := c.verify(disk, recount, w); err != nil {
		return err
	}
	return w.commit(func(tx *extent.Tx) error {
		if err := meta.PutHeaders(tx.Root); err != nil {
			return err
		}
		return layout.PutEntry(tx.Root, CatalogKey, c.version.encode(c.version.nextID, tx.Sum))
	})
}

func (w *copier) commit(also func(*extent.Tx) error) (err error) {
	w.sum, err = extent.Update(w.db, w.sum, func(tx *extent.Tx) error {
		for _, u := range w.unwritten {
			if err := tx.Add(u.extent, u.content, u.descriptor); err != nil {
				return err
			}
		}
		return also(tx)
	})
	w.unwritten, w.bytes = nil, 0
	if err != nil {
		return err
	}
	return w.written()
}

package extent

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"

	"writ/persistence/internal/boltcheck"
	"writ/persistence/internal/codec"
	"writ/persistence/internal/layout"
)

var errList = errors.New("the list of extents is damaged")

// Listed is an extent with its descriptor.
type Listed struct {
	*Extent
	Descriptor []byte
}

// List returns the extents of a file in the order of their IDs. It checks them against the sum of their
// descriptors' hashes, and walks all pages of the file without reading any extent. The file must hold nothing else
// but its meta bucket.
func List(file *boltcheck.File, sum uint64) (list []Listed, err error) {
	placed := 0
	file.Unread = func(path []string, root uint64) (uint64, error) {
		if placed != len(list)-1 || path[0] != bucketName || path[1] != string(key(list[placed].ID, contentTag)) {
			return 0, errList
		}
		e := list[placed]
		e.place(root, file.PageSize())
		placed++
		return uint64(pagesFor(e.Size, file.PageSize())), nil
	}
	defer func() { file.Unread = nil }()
	err = file.Walk(func(path []string, name, stored []byte) error {
		if path[0] == layout.MetaName {
			return nil
		}
		id := codec.ReadNumber(string(name))
		size, n := binary.Uvarint(stored)
		if path[0] != bucketName || !bytes.Equal(name, key(id, descriptorTag)) || n <= 0 || size > math.MaxInt32 {
			return errList
		}
		e := &Extent{ID: id, Size: int(size), hash: descriptorHash(id, stored)}
		list = append(list, Listed{e, bytes.Clone(stored[n:])})
		sum -= e.hash
		return nil
	})
	if err == nil && (sum != 0 || placed != len(list)) {
		err = errList
	}
	return list, err
}

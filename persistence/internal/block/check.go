package block

import (
	"bytes"
	"errors"
)

// Chain checks all blocks of one bucket: together they must cover every key, and each must hold only
// keys of its own range. The zero value is ready for the first block.
type Chain struct{ bound []byte }

// Read checks the next block of the bucket, and calls visit for each of its pairs.
func (c *Chain) Read(seed uint32, bound, stored []byte, visit func(key, value []byte)) error {
	var r reader
	if err := r.open(seed, bound, stored); err != nil {
		return err
	}
	if !bytes.Equal(r.key, c.bound) {
		return ErrMissing
	}
	last := c.bound
	for first := true; r.next(); first = false {
		if order := bytes.Compare(r.key, last); order < 0 || order == 0 && !first || bytes.Compare(r.key, bound) >= 0 {
			return errors.New("keys of a block are out of order")
		}
		last = append(last[:0], r.key...)
		visit(r.key, r.value)
	}
	c.bound = append(last[:0], bound...)
	return r.err
}

// Complete reports whether Read has seen the bucket's last block.
func (c *Chain) Complete() bool { return string(c.bound) == lastBound }

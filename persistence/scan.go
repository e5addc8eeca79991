package persistence

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	recordv1 "writ/proto/writ/record/v1"
)

// scan is a long read: a view that stays as it is while Apply goes on. It pins
// the file's pages, so the file grows meanwhile, and Close and Replace wait for
// it; it ends early when the store is being closed.
type scan struct {
	view
	release     func()
	path        string
	meta        *recordv1.ShardMeta
	generations map[uint64]*recordv1.Generation
	numbers     []uint64 // of the live generations, ascending
	differences []string
	stop        <-chan struct{} // the store is being closed
	done        <-chan struct{} // the caller has had enough; nil: never
	steps       int
}

// scanStride is the number of steps between two looks at the end signals.
const scanStride = 1024

// scanned runs a long read in one consistent view. It runs it again if the file was replaced or
// opened again at one of its steps.
func (s *Store) scanned(ctx context.Context, read func(*scan) error) error {
	for {
		c, err := s.scan(ctx)
		if err == nil {
			err = guard(c.path, func() error {
				defer c.close()
				return read(c)
			})
		}
		if !errors.Is(err, errReopened) {
			return s.noticed(err)
		}
	}
}

var errReopened = errors.New("the shard file was opened again")

// scan takes the view. The caller must close it.
func (s *Store) scan(ctx context.Context) (_ *scan, err error) {
	s.scans.RLock()
	defer func() {
		if err != nil {
			s.scans.RUnlock()
		}
	}()
	s.mu.Lock() // not RLock: copying the level marks its nodes
	defer s.mu.Unlock()
	if s.state.closed {
		return nil, ErrClosed
	}
	c := &scan{
		view:        view{active: s.active.snapshot(), frozen: s.frozen, file: s.file},
		release:     s.scans.RUnlock,
		path:        s.cfg.Path,
		meta:        proto.CloneOf(s.meta),
		generations: make(map[uint64]*recordv1.Generation, len(s.generations)),
		differences: append([]string{}, s.audits.differences...),
		stop:        s.closing,
		done:        ctx.Done(),
	}
	for _, g := range s.generations {
		c.generations[g.number] = g.head()
		c.numbers = append(c.numbers, g.number)
	}
	// The transaction begins here, under the lock, so that no flush can come
	// between the levels and the file.
	if err := guard(c.path, func() error { c.open(); return nil }); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *scan) close() {
	c.view.close()
	c.release()
}

// step is called for every pair; it is an error when the scan should end.
func (c *scan) step() error {
	c.steps++
	if c.steps%scanStride != 0 {
		return nil
	}
	return c.ended()
}

func (c *scan) ended() error {
	select {
	case <-c.stop:
		return ErrClosed
	case <-c.file.closing:
		return errReopened
	case <-c.done:
		return context.Canceled
	default:
		return nil
	}
}

// each calls visit for every pair of a bucket that begins with the prefix.
func (c *scan) each(b bucket, prefix string, visit func(key string, value []byte) error) error {
	at := c.cursor(b, prefix)
	for ok := at.first(); ok; ok = at.next() {
		if err := c.step(); err != nil {
			return err
		}
		if err := visit(at.key, at.value); err != nil {
			return err
		}
	}
	return nil
}

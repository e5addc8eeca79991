package persistence_test

import (
	"errors"
	"syscall"
	"testing"

	"writ/persistence"
)

func TestFirstFailedReadIsReported(t *testing.T) {
	t.Parallel()
	for name, use := range map[string]func(*orders) error{
		"a read": func(o *orders) error {
			_, err := o.Entity(ref(o.anyID()))
			return err
		},
		"Apply": func(o *orders) error {
			_, err := o.Apply(o.Meta().GetIndex()+1, o.term, encodeAs(t, newest, o.logTime, o.command(o.anyID())))
			return err
		},
		"a copy": func(o *orders) error {
			_, _, err := o.CopyFile(t.Context(), t.TempDir(), nil)
			return err
		},
	} {
		var reported, err error
		o := newOrders(t, func(c *persistence.Config) { c.OnFailure = func(err error) { reported = err } })
		o.add(1000)
		o.volume.broken.Store(true)
		reads := o.volume.count(func() { err = use(o) })
		if _, ok := errors.AsType[*persistence.ReadError](reported); !ok || !errors.Is(err, syscall.EIO) || reads > 2 {
			t.Errorf("%s fails with %v after %d reads, and reports %v", name, err, reads, reported)
		}
	}
}

func TestBugInAReadIsNoDamage(t *testing.T) {
	t.Parallel()
	o := newOrders(t, func(c *persistence.Config) {
		c.OnFailure = func(err error) { t.Errorf("the store has failed: %v", err) }
	})
	o.add(1000)
	_, _, err := o.CopyFile(t.Context(), t.TempDir(), func(written int64) error { return errors.New(o.ids[len(o.ids)+int(written)]) })
	if _, ok := errors.AsType[*persistence.BugError](err); !ok {
		t.Errorf("an index out of range is reported as %v", err)
	}
	o.load(o.anyID())
}

func TestStoreReportsWhileItIsLocked(t *testing.T) {
	t.Parallel()
	o := newOrders(t, nil)
	o.add(1000)
	want := o.Meta().GetIndex()
	defer o.HoldLock()()
	index, _ := o.StateHash()
	if _, live := o.FileBytes(); index != want || live == 0 || o.Format() != newest || o.Progress().Changes != 1000 {
		t.Errorf("it reports %d bytes and %+v", live, o.Progress())
	}
	if o.MemoryBytes() <= o.UnflushedBytes() {
		t.Errorf("it reports %d bytes of memory, %d unflushed", o.MemoryBytes(), o.UnflushedBytes())
	}
}

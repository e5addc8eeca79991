package shardfile

import "writ/persistence/internal/codec"

// TimerCursor iterates in key order over the timers bucket, and optionally over that of finished work as well. No key is
// in both.
type TimerCursor struct {
	// current stands at the lower key. other is nil if there is only one bucket.
	current, other *Cursor
}

// Timers returns a cursor for the keys with a prefix. It is not positioned yet.
func (v *View) Timers(prefix string, withFinished bool) *TimerCursor {
	c := &TimerCursor{current: v.Cursor(codec.TimersBucket, prefix)}
	if withFinished {
		c.other = v.Cursor(codec.FinishedBucket, prefix)
	}
	return c
}

// Seek is like [Cursor.Seek].
func (c *TimerCursor) Seek(key string) bool {
	c.current.Seek(key)
	if c.other != nil {
		c.other.Seek(key)
	}
	return c.settle()
}

// Next is like [Cursor.Next].
func (c *TimerCursor) Next() bool {
	c.current.Next()
	return c.settle()
}

// Key is like [Cursor.Key].
func (c *TimerCursor) Key() string { return c.current.Key() }

// Value is like [Cursor.Value].
func (c *TimerCursor) Value() []byte { return c.current.Value() }

func (c *TimerCursor) settle() bool {
	if c.other != nil && c.other.Key() != "" && (c.Key() == "" || c.other.Key() < c.Key()) {
		c.current, c.other = c.other, c.current
	}
	return c.Key() != ""
}

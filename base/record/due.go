package record

import (
	"cmp"

	"writ/base/model"
)

// Position is a place in an index of due times. The zero value is the start.
type Position struct {
	// At is the time of a timer's next attempt, in Unix nanoseconds.
	At int64
	// Key is the timer's key in the store. The empty key precedes all timers of the same time.
	Key string
}

// Compare orders positions as the index does.
func (p Position) Compare(q Position) int {
	return cmp.Or(cmp.Compare(p.At, q.At), cmp.Compare(p.Key, q.Key))
}

// Before reports whether p comes before q.
func (p Position) Before(q Position) bool { return p.Compare(q) < 0 }

// DueTimer is what an index of due times says about a timer.
type DueTimer struct {
	Position
	Entity model.Ref
	Name   string
	// SetAt is the timer's field of that name. Only the index of finished work has it.
	SetAt int64
}

// Role returns the role for which the timer's name is reserved.
func (d DueTimer) Role() TimerRole { return RoleOf(d.Name, nil) }

package model

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	maxJournals  = 16
	maxRetention = 100 * 365 * 24 * time.Hour
)

// KeptJournal describes a journal without its Go types.
type KeptJournal struct {
	Name string
	Type protoreflect.MessageType
	// MaxAge and MaxEntries set the retention. Zero means no limit.
	MaxAge     time.Duration
	MaxEntries uint64
}

// JournalOption sets a journal's retention.
type JournalOption func(*KeptJournal) error

// RetainFor sets [KeptJournal.MaxAge].
func RetainFor(age time.Duration) JournalOption {
	return func(j *KeptJournal) error {
		j.MaxAge = age
		if age < time.Second || age > maxRetention {
			return fmt.Errorf("RetainFor is %v: it must be between 1s and 100 years", age)
		}
		return nil
	}
}

// RetainLast sets [KeptJournal.MaxEntries].
func RetainLast(n int) JournalOption {
	return func(j *KeptJournal) error {
		if n < 1 {
			return fmt.Errorf("RetainLast is %d: it must be at least 1", n)
		}
		j.MaxEntries = uint64(n)
		return nil
	}
}

// AddJournal adds a journal.
func (d *Definition) AddJournal(kept *KeptJournal, options []JournalOption) {
	d.MustBeOpen("journal %q", kept.Name)
	switch {
	case !ValidName(kept.Name):
		d.Wrong("the name of journal %q must be 1 to 64 letters, digits, '-', '_' or '.'", kept.Name)
	case d.Journal(kept.Name) != nil:
		d.Wrong("journal %q is kept twice", kept.Name)
	case !d.knows(kept.Type):
		d.Wrong("the event of journal %q must be a generated message that is linked into the program", kept.Name)
	case len(d.journals) == maxJournals:
		d.Wrong("journal %q exceeds the limit: a kind has at most %d", kept.Name, maxJournals)
	case slices.ContainsFunc(options, func(o JournalOption) bool { return o == nil }):
		d.Wrong("an option of journal %q is nil", kept.Name)
	default:
		for _, o := range options {
			if err := o(kept); err != nil {
				d.Wrong("journal %q: %w", kept.Name, err)
			}
		}
		d.journals = append(d.journals, kept)
	}
}

// Journals returns the kind's journals, in the order of their definition.
func (d *Definition) Journals() []*KeptJournal { return d.journals }

// Journal returns the journal with the given name, or nil.
func (d *Definition) Journal(name string) *KeptJournal {
	if i := slices.IndexFunc(d.journals, func(j *KeptJournal) bool { return j.Name == name }); i >= 0 {
		return d.journals[i]
	}
	return nil
}

// JournalChange is one change that a handler has made to a journal. It is an appended event, or, if Type is
// empty, a call of entity.Journal.Clear.
type JournalChange struct {
	Kind, Journal string
	Type          string
	Data          []byte
}

// Journaled returns the handler's changes to journals, in order.
func (r *Run) Journaled() []JournalChange { return r.readRare().journaled }

// AddJournal appends to a journal or clears it.
func (r *Run) AddJournal(change JournalChange) {
	r.writeRare().journaled = append(r.Journaled(), change)
}

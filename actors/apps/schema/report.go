// Package schema keeps the history of a cluster's kinds and messages, and judges a new version against it.
//
// A change is breaking if it deletes or alters stored values, makes them unreadable, or lets a retry execute twice. So is
// a check that could not count the data. Any other change that can refuse clients or rule out a rollback is a
// warning. An empty report therefore means that the deploy and its rollback keep all stored data.
package schema

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"writ/base/textutil"
)

// Report lists what would change if a binary were deployed to a cluster.
type Report struct {
	// Changes is sorted, with the breaking changes first.
	Changes []Change `json:"changes"`
	// Partial is set if the report may be incomplete, because only some of a shard's timers or events were
	// read.
	Partial bool `json:"partial"`
}

// Add inserts changes into the report, in order.
func (r *Report) Add(changes ...Change) {
	for _, change := range changes {
		if at, found := slices.BinarySearchFunc(r.Changes, change, compareChanges); !found || r.Changes[at].Amount != change.Amount {
			r.Changes = slices.Insert(r.Changes, at, change)
		}
	}
}

func compareChanges(a, b Change) int {
	rank := map[bool]int{false: 1}
	return cmp.Or(rank[a.Breaks]-rank[b.Breaks], strings.Compare(a.Subject, b.Subject), strings.Compare(a.Text, b.Text))
}

// Change is one difference between a binary and the cluster.
type Change struct {
	Breaks bool `json:"breaks"`
	// Subject names a kind, a saga, a message, an enum, a sink or a source, or is "cluster".
	Subject string `json:"subject"`
	Text    string `json:"text"`
	// These are the parts of the text. The consequence begins with its conjunction.
	fact, consequence, advice string
	// Misreads names the kinds whose stored data the change alters or makes unreadable, or whose commands it
	// lets execute twice. A node does not serve such a kind.
	Misreads []string `json:"-"`
	// NameTaken is set if another kind has the name of the subject. No operator can accept that.
	NameTaken bool `json:"-"`
	// keepsValues is set for a breaking change that a node need not refuse.
	keepsValues bool
	// unreserved is set if the change removes a number without reserving it.
	unreserved bool
	// reserved is set if the change only takes a reserved number. It holds the [member] in both versions.
	reserved [2]string
	// restricts is the new version's field if that allows fewer values. The stored values then decide the verdict.
	restricts protoreflect.FieldDescriptor
	// mustBeGiven is the new version's field if JSON can no longer omit it.
	mustBeGiven protoreflect.FieldDescriptor
	// undeclaredName is the new version's field or enum value if that has another name, and does not declare the former one.
	undeclaredName protoreflect.Descriptor
	// ofLibrary is set if another version of the worker library would cause the change in unchanged code.
	ofLibrary bool
	Amount
}

// refuseIf makes a change breaking for a deploy. A node still serves it, because its operator may intend it.
func (c *Change) refuseIf(refused bool) {
	if refused {
		c.Breaks, c.keepsValues = true, true
	}
}

// state sets what has changed.
func (c *Change) state(format string, args ...any) { c.set(&c.fact, format, args...) }

// so sets the consequence.
func (c *Change) so(format string, args ...any) *Change {
	return c.set(&c.consequence, "so "+format, args...)
}

// which sets the consequence as a relative clause.
func (c *Change) which(clause string) *Change { return c.set(&c.consequence, "which %s", clause) }

// advise sets the remedy, or what else the reader must consider.
func (c *Change) advise(format string, args ...any) { c.set(&c.advice, format, args...) }

func (c *Change) set(part *string, format string, args ...any) *Change {
	*part = fmt.Sprintf(format, args...)
	c.Text = c.fact
	if c.consequence != "" {
		c.Text += ", " + c.consequence
	}
	if c.advice != "" {
		c.Text += "; " + c.advice
	}
	return c
}

// String returns the change as one sentence, followed by the amount of data that it affects.
func (c Change) String() string {
	var parts []string
	if c.States > 0 {
		parts = append(parts, textutil.Count(c.States, "state"))
	}
	if c.Tables > 0 {
		parts = append(parts, textutil.Count(c.Tables, "table"))
	}
	if c.JournalEntries > 0 {
		parts = append(parts, textutil.Plural(c.JournalEntries, "journal entry", "journal entries"))
	}
	if c.Timers+c.Events > 0 {
		parts = append(parts, textutil.Count(c.Timers, "timer"), textutil.Count(c.Events, "waiting event"))
	}
	if c.Jobs > 0 {
		parts = append(parts, textutil.Count(c.Jobs, "unfinished job"))
	}
	if c.Sagas > 0 {
		parts = append(parts, textutil.Count(c.Sagas, "open saga"))
	}
	text := c.Subject + ": " + c.Text + "."
	switch last := len(parts) - 1; last {
	case -1:
		return text
	case 0:
		return text + " Affects " + parts[0] + "."
	default:
		return text + " Affects " + strings.Join(parts[:last], ", ") + " and " + parts[last] + "."
	}
}

// ofJSON returns the change for a message that is stored only as JSON, in which numbers and encodings do not
// matter.
func (c Change) ofJSON() Change {
	if c.Breaks || c.unreserved {
		c.consequence = ""
		c.advise("the answers of sinks are stored as JSON, so check only that the receiver's JSON still fits")
	}
	c.Breaks, c.unreserved = false, false
	return c
}

// Amount counts the stored data that a change can affect. It is an upper bound: a message counts if its type can
// contain the changed field, whether or not the field is set.
type Amount struct {
	Timers uint64 `json:"timers"`
	Events uint64 `json:"events"`
	States uint64 `json:"states"`
	// Tables is the number of tables, not of their entries. Each entity's tables are counted separately.
	Tables         uint64 `json:"tables"`
	JournalEntries uint64 `json:"journal_entries"`
	Jobs           uint64 `json:"jobs,omitempty"`
	Sagas          uint64 `json:"sagas,omitempty"`
}

func (a Amount) plus(b Amount) Amount {
	return Amount{a.Timers + b.Timers, a.Events + b.Events, a.States + b.States, a.Tables + b.Tables, a.JournalEntries + b.JournalEntries, a.Jobs + b.Jobs, a.Sagas + b.Sagas}
}

// diff collects the changes of one subject.
type diff struct {
	subject string
	changes []Change
}

func (d *diff) add(breaks bool, format string, args ...any) *Change {
	d.affect(breaks, Amount{}, format, args...)
	return d.last()
}

func (d *diff) affect(breaks bool, amount Amount, format string, args ...any) {
	d.changes = append(d.changes, Change{Breaks: breaks, Subject: d.subject, Amount: amount})
	d.last().state(format, args...)
}

// last returns the most recently added change.
func (d *diff) last() *Change { return &d.changes[len(d.changes)-1] }

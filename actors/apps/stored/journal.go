package stored

import (
	"time"

	writv1 "writ/proto/writ/v1"
)

// JournalEntry is the JSON form of writ.v1.JournalEntry.
type JournalEntry struct {
	Sequence uint64    `json:"sequence"`
	Time     time.Time `json:"time"`
	Version  uint64    `json:"version"`
	Event    any       `json:"event"`
	Cursor   string    `json:"cursor"`
}

// JournalPage is the JSON form of a ReadJournalResponse.
type JournalPage struct {
	Entries []JournalEntry `json:"entries"`
	Cursor  string         `json:"cursor"`
	First   uint64         `json:"first_sequence"`
	Last    uint64         `json:"last_sequence"`
}

// Projection is the JSON form of writ.v1.Projection.
type Projection struct {
	Kind     string `json:"kind"`
	State    string `json:"state"`
	Reason   string `json:"reason,omitempty"`
	Serving  uint64 `json:"serving_revision"`
	Revision uint64 `json:"revision"`
	Entities uint64 `json:"entities"`
	Behind   uint64 `json:"behind"`
	Missing  uint64 `json:"missing_entries"`
}

// ProjectionOf converts the status of a read model to its JSON form.
func ProjectionOf(p *writv1.Projection) Projection {
	return Projection{
		p.GetKind(), p.GetState().String(), p.GetReason(), uint64(p.GetServingRevision()), uint64(p.GetRevision()),
		p.GetEntities(), p.GetBehind(), p.GetMissingEntries(),
	}
}

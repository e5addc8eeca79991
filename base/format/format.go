package format

import "fmt"

// This table says which format each feature needs. To add a feature, add a constant with the current format.
// Refuse it with [Require] until that format is active, or keep the former behavior in the package's legacy.go.
const (
	// Base is the first format. It is the format of a cluster whose meta state does not name one.
	Base uint32 = 1

	// FullRequests is the first format in which a request to a sink can include its zeros and empty texts.
	FullRequests uint32 = 12
	// UnknownAnswers is the first format in which an app's request can have a handler for unknown outcomes.
	UnknownAnswers uint32 = 12
	// ManyReceivers is the first format in which a sink can have one receiver for each id, and give calls up.
	ManyReceivers uint32 = 12
	// GivenFields is the first format in which an app can mark the fields that a command in JSON must give.
	GivenFields uint32 = 12
	// KeySchemas is the first format in which an idempotency key is stored with a hash of its command's schema.
	KeySchemas uint32 = 12
	// SendingTimes is the first format in which a new Kafka sink stamps its records with the time of sending.
	SendingTimes uint32 = 12
	// KeptProblems is the first format in which a source keeps an open problem beyond its retention, unless it was rejected.
	KeptProblems uint32 = 12
	// ShownRetries is the first format in which an entity's history shows an operator's retry of a source's record.
	ShownRetries uint32 = 12
	// VerifiedCredentials is the first format in which a definition that sends a credential without verified TLS must
	// say "insecure".
	VerifiedCredentials uint32 = 12
)

const (
	// current is the format of this version.
	current uint32 = 12
	// Oldest is the oldest format that this program writes. A cluster with an older one raises itself to it.
	Oldest uint32 = 11
	// Max is the newest format that this program reads.
	Max = current + next
	// Note is the first format with recordv1.Note, a record type that exists only to test upgrades (see the
	// build tag "next").
	Note = current + 1
)

// NewerError reports data in a format that this binary cannot read. The data is not corrupt: a newer binary
// reads it.
type NewerError struct {
	What   string
	Format uint32
}

func (e *NewerError) Error() string {
	return fmt.Sprintf("%s is of format %d and this program reads formats up to %d: start a newer version of the program on this node", e.What, e.Format, Max)
}

// Check returns a [NewerError] if this binary cannot read the format.
func Check(what string, format uint32) error {
	if format > Max {
		return &NewerError{What: what, Format: format}
	}
	return nil
}

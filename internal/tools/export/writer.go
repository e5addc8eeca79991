package export

import (
	"bufio"
	"encoding/json"
	"io"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/actors/apps/stored"
)

// Selection says which data is exported.
type Selection struct {
	// Tenant is the tenant to export. For a backup, an empty value selects all tenants. An export from a
	// cluster always reads the tenant that its client acts for.
	Tenant string
	// Kinds is empty for all kinds.
	Kinds []string
	// States, Tables and Journals select the parts of each entity.
	States, Tables, Journals bool
}

// HasKind reports whether a kind is selected.
func (s Selection) HasKind(kind string) bool {
	return len(s.Kinds) == 0 || slices.Contains(s.Kinds, kind)
}

// These are the values of [Line.Part].
const (
	PartState   = "state"
	PartTable   = "table"
	PartJournal = "journal"
)

// Line is a state, an entry of a table, or an entry of a journal. Its JSON form is a public format.
type Line struct {
	Part   string `json:"part"`
	Tenant string `json:"tenant"`
	Kind   string `json:"kind"`
	ID     string `json:"id"`
	// Version is the entity's version. For a journal entry, it is the version at which the entry was
	// appended.
	Version uint64 `json:"version,omitempty"`
	Table   string `json:"table,omitempty"`
	// Key is the key of a table entry, formatted by stored.KeyText.
	Key      string    `json:"key,omitempty"`
	Journal  string    `json:"journal,omitempty"`
	Sequence uint64    `json:"sequence,omitempty"`
	Time     time.Time `json:"time,omitzero"`
	// Type is the full name of the message. The message is in Value, or in Bytes if it cannot be decoded.
	Type  string          `json:"type"`
	Value json.RawMessage `json:"value,omitempty"`
	Bytes []byte          `json:"bytes,omitzero"`
	// UnknownFields holds the fields that no schema names.
	UnknownFields map[string]string `json:"unknown_fields,omitempty"`
}

// Summary counts what an export has written.
type Summary struct {
	States, TableEntries, JournalEntries uint64
	// Undecoded counts, by type, the messages that could not be decoded and were written as raw bytes.
	Undecoded map[string]uint64
	// Unnamed counts, by type, the messages that have a field that no schema names.
	Unnamed map[string]uint64
	// Unserved counts, by kind, the entities of read models that were left out of the export. Such an entity
	// has no data to show yet, because no revision of its projection serves its reads.
	Unserved map[string]uint64
}

// Writer writes exported data as JSON lines, and counts them. It is not safe for concurrent use.
type Writer struct {
	Summary
	buffer *bufio.Writer
	lines  *json.Encoder
	// Types returns the types of a kind's messages.
	Types func(kind string) stored.Types
	// Progress gets the number of entities that have been read, and their expected total, or 0 if that is unknown.
	Progress func(done, total int)
}

// NewWriter returns a writer whose Types the caller must set. The caller must also flush it.
func NewWriter(to io.Writer) *Writer {
	w := &Writer{Undecoded: map[string]uint64{}, Unnamed: map[string]uint64{}, Unserved: map[string]uint64{}}
	w.Progress = func(int, int) {}
	w.buffer = bufio.NewWriterSize(to, 64<<10)
	w.lines = json.NewEncoder(w.buffer)
	w.lines.SetEscapeHTML(false)
	return w
}

// Flush writes the buffered lines.
func (w *Writer) Flush() error { return w.buffer.Flush() }

// write completes a line with its message, which may be packed in an Any, and writes it.
func (w *Writer) write(l Line, m proto.Message) error {
	l.Type = string(proto.MessageName(m))
	packed, isPacked := m.(*anypb.Any)
	if isPacked {
		l.Type = string(packed.MessageName())
	}
	j, err := w.Types(l.Kind).JSON(m, protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true})
	l.Value, l.UnknownFields = j.Text, j.Unknown
	if len(j.Unknown) > 0 {
		w.Unnamed[l.Type]++
	}
	// Write the raw bytes of a message that has no JSON form, so that it neither ends the export nor is lost.
	if err != nil {
		w.Undecoded[l.Type]++
		l.Value, l.Bytes = nil, append([]byte{}, packed.GetValue()...)
		if !isPacked {
			if l.Bytes, err = proto.Marshal(m); err != nil {
				return err
			}
		}
	}
	switch l.Part {
	case PartState:
		w.States++
	case PartTable:
		w.TableEntries++
	case PartJournal:
		w.JournalEntries++
	}
	return w.lines.Encode(l)
}

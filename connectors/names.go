package connectors

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Escape percent-encodes every byte except ASCII letters, digits, "-", "_" and
// the bytes in keep. An entity id is arbitrary text and must not be interpreted
// as part of the surrounding syntax.
func Escape(text, keep string) string {
	escaped := make([]byte, 0, len(text))
	for _, c := range []byte(text) {
		if 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9' || c == '-' || c == '_' || strings.IndexByte(keep, c) >= 0 {
			escaped = append(escaped, c)
		} else {
			escaped = fmt.Appendf(escaped, "%%%02X", c)
		}
	}
	return string(escaped)
}

// Source returns the emitter as tenant/kind/id, with each part escaped.
func (e *Event) Source() string {
	return Escape(e.Tenant, ".") + "/" + Escape(e.SourceKind, ".") + "/" + Escape(e.SourceID, ".")
}

// Lane returns a name that uniquely identifies the event's lane.
func (e *Event) Lane() string {
	return Escape(e.Cluster, ".") + "/" + e.Source() + "/" + Escape(e.Sink, ".") + "/" + Escape(e.Key, ".")
}

// Position returns the event's position in its lane, as a string that sorts in
// lane order.
func (e *Event) Position() string { return fmt.Sprintf("%010d-%020d", e.Epoch, e.Sequence) }

// IsRequest reports whether the event is a writ.sink.v1.Request. The emitter supplies the body of such an
// event itself, so the body need not be JSON.
func (e *Event) IsRequest() bool { return e.Type == "writ.sink.v1.Request" }

// KeyHeader is the header in which brokers and webhook receivers get Event.IdempotencyKey. The event's id is
// sent in a separate header.
const KeyHeader = "writ-idempotency-key"

// Fence returns a fencing token, with which a receiver can refuse events from a cluster that a restore has
// replaced. The token has two parts. The epoch is the event's SenderEpoch as a sortable string. The name is
// the key under which the receiver stores the highest epoch that it has seen, so that it can refuse events
// with a lower one. The name never equals a result of [Event.Lane], so a receiver that stores a position for
// each lane can keep the epoch in the same place.
func (e *Event) Fence() (name, epoch string) {
	return "fence/" + Escape(e.Lineage, "."), fmt.Sprintf("%020d", e.SenderEpoch)
}

// Replaced returns the Result to report when the receiver refuses the event because it has seen a higher
// epoch (see [Event.Fence]). Such a refusal means that a restored cluster has replaced this one.
func (e *Event) Replaced() Result {
	name, _ := e.Fence()
	return Trouble.Because("this cluster was replaced: the receiver has had events from a cluster that was restored later. Stop this cluster, or remove %s at the receiver if the other one was abandoned", name)
}

// Metadata yields the headers with which the event is sent to a message broker. The first two have the names
// that Debezium's outbox router uses.
func (e *Event) Metadata(yield func(name, value string) bool) {
	_ = yield("id", e.ID) &&
		yield("type", e.Type) &&
		yield("writ-source", e.Source()) &&
		yield("writ-epoch", strconv.FormatUint(e.Epoch, 10)) &&
		yield("writ-sequence", strconv.FormatUint(e.Sequence, 10)) &&
		(e.IdempotencyKey == "" || yield(KeyHeader, e.IdempotencyKey)) &&
		e.TraceParent != "" && yield("traceparent", e.TraceParent)
}

// Template is a setting with placeholders, such as "outbox.event.{source.kind}".
type Template string

// UnmarshalText implements [encoding.TextUnmarshaler].
func (t *Template) UnmarshalText(text []byte) error {
	*t = Template(text)
	if strings.ContainsAny(t.Fill("x"), "{}") || strings.Contains(string(text), "${") {
		return errors.New("the placeholders are {tenant}, {sink}, {key}, {source.kind}, {source.id}, {type}, {id}, {position} and {date}")
	}
	if strings.TrimSpace(string(text)) != string(text) || len(text) == 0 {
		return errors.New("it may not be empty, nor begin or end with a space")
	}
	return nil
}

// Fill replaces every placeholder with the same text.
func (t Template) Fill(text string) string {
	return t.Expand(&Event{}, func(string) string { return text })
}

// Expand replaces the placeholders with the event's values, after applying the function "escape" to each
// value.
func (t Template) Expand(e *Event, escape func(string) string) string {
	var out strings.Builder
	for rest := string(t); ; {
		before, inner, _ := strings.Cut(rest, "{")
		name, after, closed := strings.Cut(inner, "}")
		value, known := e.placeholder(name)
		if !closed || !known {
			return out.String() + rest
		}
		out.WriteString(before)
		out.WriteString(escape(value))
		rest = after
	}
}

func (e *Event) placeholder(name string) (value string, known bool) {
	switch name {
	case "tenant":
		return e.Tenant, true
	case "sink":
		return e.Sink, true
	case "key":
		return e.Key, true
	case "source.kind":
		return e.SourceKind, true
	case "source.id":
		return e.SourceID, true
	case "type":
		return e.Type, true
	case "id":
		return e.ID, true
	case "position":
		return e.Position(), true
	case "date":
		return e.Time.UTC().Format("2006-01-02"), true
	}
	return "", false
}

package source

import (
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/format"
	"writ/base/model"
	"writ/connectors"
	sourcev1 "writ/proto/writ/source/v1"
)

// This file converts between records and the messages that intakes handle.

// webhookPrefix begins the name of a record that came from a webhook. The rest of the name is the webhook's
// id.
const webhookPrefix = "webhook "

func webhookIdentity(id string) []byte { return digest("webhook", id) }

// identity returns a hash of a record's content: its key, type, body and headers, except traceparent. If the
// same record was written to a topic or a table twice, both copies have the same hash.
func identity(r connectors.Record) []byte {
	parts := []string{"record", r.Key, r.Type, string(r.Body)}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		if name != "traceparent" {
			parts = append(parts, name, r.Headers[name])
		}
	}
	return digest(parts...)
}

// storedRecord returns a copy of a source's record that can be stored, so that the record can be retried if
// it becomes a problem. It returns nil if the record could not be read (r.Err is set) or is too large.
func storedRecord(r connectors.Record, limits Limits) *sourcev1.Record {
	kept := &sourcev1.Record{Key: []byte(r.Key), Type: []byte(r.Type), Body: r.Body}
	for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
		kept.Headers = append(kept.Headers, &sourcev1.Record_Header{Name: []byte(name), Value: []byte(r.Headers[name])})
	}
	if r.Err != nil || proto.Size(kept) > limits.record()*3/2 {
		return nil
	}
	return kept
}

func recordOf(p *sourcev1.Problem) connectors.Record {
	kept := p.GetOriginal()
	r := connectors.Record{Name: p.GetRecord(), Key: string(kept.GetKey()), Type: string(kept.GetType()), Body: kept.GetBody(), Headers: map[string]string{}}
	for _, h := range kept.GetHeaders() {
		r.Headers[string(h.GetName())] = string(h.GetValue())
	}
	return r
}

// convert translates a source's record into a command, or into a problem if that fails. It returns neither if
// the source's definition ignores the record.
func (d *definition) convert(r connectors.Record, limits Limits) (*sourcev1.Command, *sourcev1.Problem) {
	t, err := d.translate(r, limits)
	if err != nil {
		p := problem(r.Name, r.Body, err)
		p.Original, p.Key, p.Identity = storedRecord(r, limits), t.scopedKey(t.key), identity(r)
		return nil, p
	}
	if t.route == nil {
		return nil, nil
	}
	c := d.carried(t, r.Name)
	c.Original = storedRecord(r, limits)
	c.Key = t.scopedKey(t.key)
	if c.Key != nil {
		command, _ := anypb.UnmarshalNew(t.command, proto.UnmarshalOptions{Resolver: t.route.types}) // cannot fail: it has just been marshaled
		c.Fingerprint, c.Identity = model.Fingerprint(command), identity(r)
	}
	return c, nil
}

// carried returns the event that the intake emits for a record. It contains the command that the record was
// translated into, and names the entity that must execute it.
func (d *definition) carried(t translation, record string) *sourcev1.Command {
	return &sourcev1.Command{Kind: t.route.Kind, Id: t.id, Command: t.command, Record: short(record), Format: format.Oldest}
}

func problem(record string, content []byte, why error) *sourcev1.Problem {
	return &sourcev1.Problem{Record: short(record), Reason: short(why.Error()), Content: short(string(content))}
}

// short truncates a text and makes it valid UTF-8, so that it can be stored.
func short(text string) string {
	const maxText = 1 << 10
	if len(text) > maxText {
		text = text[:maxText] + "…"
	}
	return strings.ToValidUTF8(text, "?")
}

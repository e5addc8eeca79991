package source

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/anypb"

	"writ/base/commandjson"
	"writ/base/model"
	"writ/connectors"
)

// translation is the result of converting a source's record to a command. After an error, it holds the fields
// that could be determined.
type translation struct {
	// route is nil if the record is ignored.
	route *route
	id    string
	// key is the idempotency key taken from the record, or empty if the source does not use one.
	key string
	// addressed is set if route, id and key are known.
	addressed bool
	command   *anypb.Any
}

// entity returns the destination of a translation that is addressed.
func (t translation) entity() model.Address { return model.To(t.route.Kind, t.id) }

// translate converts a record to its command. It returns an error if the command is too large or the entity's
// id is invalid. Without these checks, one bad record would make the intake refuse its whole batch, which
// would block the source.
func (d *definition) translate(record connectors.Record, limits Limits) (t translation, err error) {
	if record.Err != nil {
		return t, record.Err
	}
	m := &message{Record: record, webhook: d.verifier != nil, kafka: d.system == "kafka", embedded: !d.legacy}
	m.parseBody(limits.record())
	if t.route, err = d.choose(m); err != nil || t.route == nil {
		return t, err
	}
	if t.route.Tombstone {
		m.body, m.badBody = commandjson.Parse([]byte("{}"))
	}
	var noID, noKey error
	t.id, noID = d.entityID(t.route, m, limits.ID)
	t.key, noKey = d.idempotencyKey(t.route, m)
	t.addressed = noID == nil && noKey == nil
	if err := cmp.Or(m.badBody, noID, noKey); err != nil {
		return t, err
	}
	if t.command, err = t.route.command(m); err != nil {
		return t, err
	}
	if size := len(t.command.GetValue()); size > limits.record() {
		return t, fmt.Errorf("its command has %d bytes, and the limit is %d", size, limits.record())
	}
	return t, nil
}

// choose returns the route that applies to a record. A route is one of the rules in the source's definition
// that map records to commands. The result is nil if the record is ignored.
func (d *definition) choose(m *message) (*route, error) {
	recordType, err := d.typeOf(m)
	if err != nil {
		return nil, err
	}
	routes, known := d.routes[recordType]
	if !known && !d.legacy && d.hasNamedRoutes() {
		// Refuse a record without a type instead of passing it to the route "*". The record could be of any
		// type, so it is not safe to ignore it or to execute it.
		if recordType == "" && m.tombstone() {
			return nil, errTombstone
		}
		if strings.TrimSpace(recordType) == "" {
			return nil, fmt.Errorf(`it has no type at %s: say where the type is with the source's setting "type"`, cmp.Or(d.typeAt.text, "the default location"))
		}
		if serialized(recordType) || strings.TrimSpace(recordType) != recordType {
			return nil, fmt.Errorf("its type %.100q is not plain text", recordType)
		}
	}
	if !known {
		routes, known = d.routes[anyType]
		if !known {
			return nil, fmt.Errorf("there is no route for its type, %.100q", recordType)
		}
	}
	return firstMatch(routes, m)
}

// firstMatch returns the first of a type's routes whose condition holds, or nil if the record is ignored.
func firstMatch(routes []*route, m *message) (*route, error) {
	// Without a route of its own, a tombstone meets the ordinary ones. They can ignore it, but not execute it.
	forTombstone := m.tombstone() && slices.ContainsFunc(routes, func(r *route) bool { return r.Tombstone })
	applies := func(r *route) bool { return r.Tombstone == forTombstone }
	if len(routes) > 0 && !slices.ContainsFunc(routes, applies) {
		return nil, errors.New("it has a value, but the routes for its type are only for tombstones")
	}
	for _, r := range routes {
		if !applies(r) {
			continue
		}
		if holds, err := r.When.hold(m); holds || err != nil {
			return r, err
		}
	}
	return nil, nil
}

func (d *definition) typeOf(m *message) (string, error) {
	at := d.typeAt
	if at.text == "" {
		if m.Type != "" {
			return m.Type, nil
		}
		at.pointer = "/type"
	}
	if at.part == inBody && m.tombstone() {
		return "", nil
	}
	v, err := m.find(at)
	if v == nil || v.Sort != commandjson.Text && v.Sort != commandjson.Number {
		return "", err
	}
	return v.Text, nil
}

func (d *definition) entityID(r *route, m *message, maxSize int) (id string, err error) {
	id = m.Key
	if r.ID.text != "" {
		if id, err = m.name(r.ID, "entity id"); err != nil {
			return "", err
		}
	}
	switch {
	case id == "":
		return "", errors.New(`it has no key to serve as the entity's id: give the route an "id"`)
	case len(id) > maxSize || !utf8.ValidString(id):
		return "", fmt.Errorf("the id %.64q must be UTF-8 of at most %d bytes", id, maxSize)
	case r.ID.text == "" && (id[0] == '"' || id[0] == 0 || !d.legacy && serialized(id)):
		return "", fmt.Errorf(`the key %.64q is not plain text: give the route an "id", such as "key:/id" for a field of the key`, id)
	case r.ID.part == inHeader && serialized(id):
		return "", fmt.Errorf("the id at %s, %.64q, is not plain text", r.ID, id)
	}
	return id, nil
}

func (d *definition) idempotencyKey(r *route, m *message) (string, error) {
	// If a Writ sink wrote this Kafka record, use the event id in its header as the idempotency key. A sink
	// may write an event to Kafka twice, and both copies have the same id.
	if r.Key == nil && !d.legacy && d.system == "kafka" && m.Headers["writ-sequence"] != "" {
		return m.Headers["id"], nil
	}
	parts := make([]string, len(r.Key))
	for i, at := range r.Key {
		part, err := m.name(at, "idempotency key")
		if err != nil {
			return "", err
		}
		parts[i] = connectors.Escape(part, ".")
	}
	return strings.Join(parts, "/"), nil
}

// scopedKey returns a hash of an idempotency key and its scope, which is one command type of one entity.
func (t translation) scopedKey(key string) []byte {
	if key == "" || !t.addressed {
		return nil
	}
	return digest("key", t.route.Kind, t.id, t.route.Command, key)
}

// digest returns a short hash of the parts. Intakes store hashes instead of keys, so that every key takes the
// same space and reveals no personal data.
func digest(parts ...string) []byte {
	h := sha256.New()
	for _, part := range parts {
		_, _ = fmt.Fprintf(h, "%d:%s", len(part), part) // a hash does not fail
	}
	return h.Sum(nil)[:20]
}

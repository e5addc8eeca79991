package entity

import (
	"fmt"
	"iter"

	"google.golang.org/protobuf/proto"

	"writ/base/fieldtype"
	"writ/base/model"
	"writ/base/wire"
)

// Table names a key-value collection that each entity keeps beside its state. Its entries are ordered by the
// bytes of their keys:
//
//	const lines entity.Table[*shopv1.Line] = "lines"
//
// A commit writes the entity's whole state, whereas a table's entries are read and written only when a
// handler uses them. Changes commit with the state or are dropped with it, and [Context.Delete] empties all
// tables. Keep counts and sums in the state.
//
// A table name has the same format as a kind name. A key is up to 1024 arbitrary bytes. The fields of the
// message V can change, but replacing V with another message type needs [UpgradeTable]. Call [Table.Keep] so
// that "writ check" can detect a missing upgrade. No method returns an error: if one fails, the handler is
// aborted and nothing is stored.
type Table[V proto.Message] string

// Keep declares that a kind uses the table, so that "writ check" can compare the table's message type with
// the stored entries. Handlers can also use a table that is not declared.
func (t Table[V]) Keep(k Definer) {
	d := k.Definition()
	d.MustBeOpen("table %q", t)
	var zero V
	of := model.TypeOf(zero)
	switch {
	case !model.ValidName(string(t)):
		d.Wrong("the name of table %q must be 1 to 64 letters, digits, '-', '_' or '.'", t)
	case !model.Linked(of):
		d.Wrong("the entries of table %q must be a generated message that is linked into the program", t)
	case d.Tables[string(t)] != nil:
		d.Wrong("table %q is kept twice", t)
	default:
		d.Tables[string(t)] = of
	}
}

// Get returns a copy of the value under a key, or nil and false.
func (t Table[V]) Get(c *Context, key string) (value V, ok bool) {
	at := t.prefix(c) + key
	e := c.first(at, at+"\x00")
	if e == nil {
		return value, false
	}
	return t.decode(c, e), true
}

// GetMany returns copies of the values under those of the keys that have one. In a worker, it asks the node at
// most once, whereas each [Table.Get] of an entry that the worker lacks takes a round trip.
func (t Table[V]) GetMany(c *Context, keys ...string) map[string]V {
	t.prefix(c) // checks the name
	if remote, ok := c.run().Tables().(model.Loader); ok {
		if err := remote.Load(string(t), keys); err != nil {
			c.fail(err)
		}
	}
	found := make(map[string]V, len(keys))
	for _, key := range keys {
		if value, ok := t.Get(c, key); ok {
			found[key] = value
		}
	}
	return found
}

// Put stores a copy of the value under a key.
func (t Table[V]) Put(c *Context, key string, value V) {
	if len(key) > maxTableKey {
		c.fail(model.OverLimit("key in table "+string(t), "of a table's key", len(key), maxTableKey))
	}
	if any(value) == nil || !value.ProtoReflect().IsValid() {
		c.fail(fmt.Errorf("table %s: the value is nil: to remove an entry, call Delete", t))
	}
	data, err := fieldtype.Marshal(value)
	if err != nil {
		c.fail(fmt.Errorf("table %s: %w", t, err))
	}
	c.run().SetEntry(&model.Entry{Key: t.prefix(c) + key, Type: string(proto.MessageName(value)), Data: data})
}

const maxTableKey = 1024

// Delete removes the entry under a key, if there is one.
func (t Table[V]) Delete(c *Context, key string) {
	if len(key) <= maxTableKey {
		c.run().SetEntry(&model.Entry{Key: t.prefix(c) + key})
	}
}

// Range yields the entries with from ≤ key < to in order; an empty to means no
// upper bound. Entries are read lazily, so the loop can stop early, and can put
// and delete entries. There is no reverse iteration: to get the latest entries
// first, use descending keys.
func (t Table[V]) Range(c *Context, from, to string) iter.Seq2[string, V] {
	return func(yield func(string, V) bool) {
		prefix := t.prefix(c)
		end := prefix + to
		if to == "" {
			end = string(t) + "\x01"
		}
		for e := c.first(prefix+from, end); e != nil; e = c.first(e.Key+"\x00", end) {
			if !yield(e.Key[len(prefix):], t.decode(c, e)) {
				return
			}
		}
	}
}

func (t Table[V]) prefix(c *Context) string {
	if !model.ValidName(string(t)) {
		c.fail(fmt.Errorf("table %q: the name must be 1 to 64 letters, digits, '-', '_' or '.'", t))
	}
	return string(t) + "\x00"
}

func (t Table[V]) decode(c *Context, e *model.Entry) (value V) {
	of := model.TypeOf(value)
	if of == nil || string(of.Descriptor().FullName()) != e.Type {
		c.fail(fmt.Errorf("table %s holds a %s, not a %T: keep the table's message type, or convert the former one with entity.UpgradeTable", t, e.Type, value))
	}
	if memory := c.run().Env().Memory; memory != nil {
		if err := memory.CheckDecoded(len(e.Data), wire.Memory(of, e.Data)); err != nil {
			c.fail(err)
		}
	}
	value = of.New().Interface().(V)
	if err := proto.Unmarshal(e.Data, value); err != nil {
		c.fail(fmt.Errorf("table %s: %w", t, err))
	}
	fieldtype.Normalize(value)
	return value
}

func (c *Context) first(from, to string) *model.Entry {
	e, err := c.run().FirstEntry(from, to)
	if err != nil {
		c.fail(err)
	}
	return e
}

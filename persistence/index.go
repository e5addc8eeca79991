package persistence

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"unicode/utf8"

	"writ/internal/format"
)

// Index functions are user code, so the leader runs them. Their values travel with the
// state and are kept in the entity's record; Apply keeps a pair for each in the bucket
// indexes.

// Index names an index of a kind. Values of another revision are those of another index.
type Index struct {
	Name     string
	Revision uint32
}

// indexValue is an IndexValue.
type indexValue struct {
	Index
	value  string
	failed bool
}

// parseIndexed reads an Indexed.
func parseIndexed(b []byte) (values []indexValue, err error) {
	all := scanner{rest: b}
	for all.next() {
		if all.number != 1 {
			all.unknown()
		}
		var v indexValue
		s := scanner{rest: all.item()}
		for s.next() {
			switch s.number {
			case 1:
				v.Name = string(s.bytes())
			case 2:
				v.Revision = uint32(s.uint())
			case 3:
				v.value = string(s.bytes())
			case 4:
				v.failed = s.flag()
			default:
				s.unknown()
			}
		}
		if s.err != nil {
			return nil, s.err
		}
		if len(values) > 0 && values[len(values)-1].Name >= v.Name || !utf8.ValidString(v.value) {
			return nil, errors.New("names are not in order, or a value is not UTF-8")
		}
		values = append(values, v)
	}
	return values, all.err
}

// In a key a value has an end mark instead of a length, so that values stand in the order
// of their bytes.
const (
	valueEnd  = "\x00\x00"
	valueZero = "\x00\xff"
)

func valueKey(value string) string { return strings.ReplaceAll(value, "\x00", valueZero) + valueEnd }

// prefix is what all keys of the index begin with, given that of the kind.
func (i Index) prefix(kind string) string {
	return string(binary.AppendUvarint(appendPart([]byte(kind), i.Name), uint64(i.Revision)))
}

// cutKind cuts the key of an entity's record behind tenant and kind.
func cutKind(key string) (kind, rest string) {
	_, rest, _ = cutPart(key) // what is no tuple has no rest
	_, rest, _ = cutPart(rest)
	return key[:len(key)-len(rest)], rest
}

// indexKeys are the keys that an entity has in the bucket indexes. Each ends as the key of
// its record does.
func indexKeys(key string, indexed []byte) (keys []string) {
	values, _ := parseIndexed(indexed) // checkIndexed has let them in
	for _, v := range values {
		if v.value != "" {
			kind, rest := cutKind(key)
			keys = append(keys, v.prefix(kind)+valueKey(v.value)+rest)
		}
	}
	return keys
}

// checkIndexed: the index values of the entity in the plan can be stored.
func (s *Store) checkIndexed(indexed []byte) error {
	if s.meta.Format < format.Catalog {
		return refuse("index", "format %d has no indexes", s.meta.Format)
	}
	if bytes.Equal(indexed, s.apply.plan.value.indexed) {
		return nil
	}
	if _, err := parseIndexed(indexed); err != nil {
		return refuse("index", "the index values cannot be read: %v", err)
	}
	if len(s.apply.plan.key)+2*len(indexed) > maxKeySize {
		return refuse("size", "the index values are too long")
	}
	return nil
}

// putEntity writes the record of the entity in the plan, and what follows from it.
func (s *Store) putEntity(v entityValue) {
	p := &s.apply.plan
	if v.state == nil {
		v.indexed = nil
	}
	moved := !bytes.Equal(v.indexed, p.value.indexed)
	if moved {
		s.moveInIndexes(indexKeys(p.key, p.value.indexed), indexKeys(p.key, v.indexed))
	}
	if moved || v.deleted != p.value.deleted || (v.state == nil) != (p.value.state == nil) {
		s.indexStats.change(p.key, p.value, v)
	}
	s.moveDue(v.due)
	s.put(stateBucket, p.key, v.encode(), p.old)
}

func (s *Store) moveInIndexes(from, to []string) {
	for _, key := range from {
		if !slices.Contains(to, key) {
			s.delete(indexesBucket, key, s.apply.view.get(indexesBucket, key))
		}
	}
	for _, key := range to {
		if !slices.Contains(from, key) {
			s.put(indexesBucket, key, []byte(inIndex), s.apply.view.get(indexesBucket, key))
		}
	}
}

// inIndex is the value of every pair in the bucket indexes.
const inIndex = "\x01"

// reindex is a Reindex.
type reindex struct {
	entity  name
	changed uint64
	indexed []byte
}

func (r *reindex) decode(b []byte) (err error) {
	s := scanner{rest: b}
	for s.next() && err == nil {
		switch s.number {
		case 1:
			r.entity, err = decodeName(s.bytes())
		case 2:
			r.changed = s.uint()
		case 3:
			r.indexed = s.bytes()
		default:
			s.unknown()
		}
	}
	return errors.Join(err, s.err)
}

func (s *Store) reindex(r *reindex) error {
	if err := s.planEntity(r.entity); err != nil {
		return err
	}
	if err := s.checkIndexed(r.indexed); err != nil {
		return err
	}
	v := s.apply.plan.value
	if v.state == nil || v.changed != r.changed {
		return refuse("version", "the index values are of another state")
	}
	v.indexed = r.indexed
	s.putEntity(v)
	return nil
}

// expectIndexed notes the pairs that an entity should have. Hashes add up, so the recount
// compares all of them without a lookup.
func (a *auditor) expectIndexed(key string, indexed []byte) {
	for _, key := range indexKeys(key, indexed) {
		a.indexed += pairHash(a.digest, indexesBucket, key, []byte(inIndex))
	}
}

func (a *auditor) indexes() error {
	err := a.every(indexesBucket, "", func(string, []byte) error { return nil })
	if err == nil && a.hashes[indexesBucket] != a.indexed {
		a.find("the indexes do not hold the values that the entities name")
	}
	return err
}

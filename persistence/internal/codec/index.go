package codec

import (
	"encoding/binary"
	"errors"
	"strings"
	"unicode/utf8"

	"writ/persistence/internal/wire"
)

// Index functions are user code, so only the leader runs them. Their results are replicated with the entity's
// state, and stored in the entity's record. Apply also adds a key to the indexes bucket for each result.

// Index names a secondary index of a kind. Two revisions of the same name are stored as separate indexes.
type Index struct {
	Name     string
	Revision uint32
}

// IndexValue is an entity's value in one index, decoded from a recordv1.IndexValue.
type IndexValue struct {
	Index
	Value  string
	Failed bool
}

// ParseIndexed decodes and validates the protobuf message Indexed, which holds one entity's index values.
func ParseIndexed(b []byte) (values []IndexValue, err error) {
	all := wire.Scanner{Rest: b}
	for all.Next() {
		if all.Number != 1 {
			all.Unknown()
		}
		var v IndexValue
		s := wire.Scanner{Rest: all.Item()}
		for s.Next() {
			switch s.Number {
			case 1:
				v.Name = string(s.Bytes())
			case 2:
				v.Revision = uint32(s.Uint())
			case 3:
				v.Value = string(s.Bytes())
			case 4:
				v.Failed = s.Flag()
			default:
				s.Unknown()
			}
		}
		if s.Err != nil {
			return nil, s.Err
		}
		if len(values) > 0 && values[len(values)-1].Name >= v.Name || !utf8.ValidString(v.Value) {
			return nil, errors.New("names are not in order, or a value is not UTF-8")
		}
		values = append(values, v)
	}
	return values, all.Err
}

// ValueEnd and ValueZero encode an index value inside a key. ValueEnd terminates the value, and ValueZero
// replaces each zero byte in it. A length prefix is not used, because keys must sort by the value's bytes.
const (
	ValueEnd  = "\x00\x00"
	ValueZero = "\x00\xff"
)

// ValueKey encodes an index value for use in a key.
func ValueKey(value string) string { return strings.ReplaceAll(value, "\x00", ValueZero) + ValueEnd }

// Prefix returns the prefix of all keys of the index. The kind must be encoded by KindKey.
func (i Index) Prefix(kind string) string {
	return string(binary.AppendUvarint(AppendPart([]byte(kind), i.Name), uint64(i.Revision)))
}

// ValuePrefixSize returns the size of an index key's start, up to the end of its value. It returns 0 for a prefix
// without a whole value.
func ValuePrefixSize(key string) int {
	rest := key
	for range 3 { // the tenant, the kind and the index
		var err error
		if _, rest, err = CutPart(rest); err != nil {
			return 0
		}
	}
	_, revisionSize := binary.Uvarint([]byte(rest[:min(len(rest), binary.MaxVarintLen32)]))
	if revisionSize <= 0 {
		return 0
	}
	if _, id, found := strings.Cut(rest[revisionSize:], ValueEnd); found {
		return len(key) - len(id)
	}
	return 0
}

// IndexKeys returns an entity's keys in the indexes bucket. The arguments are the entity's state key (see
// [StateKey]) and its encoded index values. To identify the entity, each returned key ends with the part of
// the state key that follows the tenant and kind.
func IndexKeys(key string, indexed []byte) (keys []string) {
	values, _ := ParseIndexed(indexed) // validated by Apply
	for _, v := range values {
		if v.Value != "" {
			kind, rest := CutKind(key)
			keys = append(keys, v.Prefix(kind)+ValueKey(v.Value)+rest)
		}
	}
	return keys
}

// Present is the placeholder value that is stored under a key when only the key matters, as in the indexes
// bucket.
const Present = "\x01"

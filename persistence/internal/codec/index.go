package codec

import (
	"encoding/binary"
	"errors"
	"strings"
	"unicode/utf8"

	"writ/persistence/internal/wire"
)

// Index functions are user code, so the leader runs them. Their values travel with the
// state and are kept in the entity's record; Apply keeps a pair for each in the bucket
// indexes.

// Index names an index of a kind. Values of another revision are those of another index.
type Index struct {
	Name     string
	Revision uint32
}

// IndexValue is an IndexValue.
type IndexValue struct {
	Index
	Value  string
	Failed bool
}

// ParseIndexed reads an Indexed.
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

// In a key a value has an end mark instead of a length, so that values stand in the order
// of their bytes.
const (
	ValueEnd  = "\x00\x00"
	ValueZero = "\x00\xff"
)

func ValueKey(value string) string { return strings.ReplaceAll(value, "\x00", ValueZero) + ValueEnd }

// Prefix is what all keys of the index begin with, given that of the kind.
func (i Index) Prefix(kind string) string {
	return string(binary.AppendUvarint(AppendPart([]byte(kind), i.Name), uint64(i.Revision)))
}

// IndexKeys are the keys that an entity has in the bucket indexes. Each ends as the key of
// its record does.
func IndexKeys(key string, indexed []byte) (keys []string) {
	values, _ := ParseIndexed(indexed) // checkIndexed has let them in
	for _, v := range values {
		if v.Value != "" {
			kind, rest := CutKind(key)
			keys = append(keys, v.Prefix(kind)+ValueKey(v.Value)+rest)
		}
	}
	return keys
}

// Present is the value of every pair in the bucket indexes.
const Present = "\x01"

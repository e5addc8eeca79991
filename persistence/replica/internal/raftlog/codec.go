package raftlog

import (
	"encoding/binary"
	"errors"

	"writ/base/format"
	"writ/persistence/consensus"
)

// A key in the store begins with the shard (u32), epoch (u64), generation (u64) and class (u8). The class
// says what follows: the index (u64) of a log entry, or the name of a stable value such as the current term.
// All numbers are big-endian, so that a group's entries are adjacent and in index order. This is a disk
// format.
const (
	prefixLen   = 4 + 8 + 8
	classStable = 1
	classLog    = 2
	classEnd    = 3 // greater than every class, so it marks the end of a group's keys
	logKeyLen   = prefixLen + 1 + 8
)

// MetaShard is the shard number of the meta group in keys and messages.
const MetaShard = ^uint32(0)

// Key names one replica's part of the shared log store.
type Key struct {
	Shard             uint32
	Epoch, Generation uint64
}

func (g Key) prefix() []byte {
	b := make([]byte, 0, logKeyLen)
	b = binary.BigEndian.AppendUint32(b, g.Shard)
	b = binary.BigEndian.AppendUint64(b, g.Epoch)
	return binary.BigEndian.AppendUint64(b, g.Generation)
}

// begin and end return the bounds of the group's key range.
func (g Key) begin() []byte { return append(g.prefix(), 0) }
func (g Key) end() []byte   { return append(g.prefix(), classEnd) }

func (g Key) stable(name []byte) []byte {
	return append(append(g.prefix(), classStable), name...)
}

func (g Key) log(index uint64) []byte {
	return binary.BigEndian.AppendUint64(append(g.prefix(), classLog), index)
}

// groupOf returns the group that a database key belongs to.
func groupOf(key []byte) (Key, bool) {
	if len(key) < prefixLen+1 {
		return Key{}, false
	}
	return Key{
		Shard:      binary.BigEndian.Uint32(key),
		Epoch:      binary.BigEndian.Uint64(key[4:]),
		Generation: binary.BigEndian.Uint64(key[12:]),
	}, true
}

// The value of a log entry consists of the format (u8), kind (u8), term (u64), eight unused bytes, a zero
// byte, and the data.
//
// entryFormat does not follow the cluster's format. A new one may be written only after the active format has been
// raised, or a node could not be rolled back.
const (
	entryFormat      = 1
	entryHeaderBytes = 1 + 1 + 8 + 8 + 1
)

var errEntry = errors.New("log entry cannot be read")

func entrySize(e consensus.Entry) int { return entryHeaderBytes + len(e.Data) }

func appendEntry(b []byte, e consensus.Entry) []byte {
	header := [entryHeaderBytes]byte{entryFormat, byte(e.Kind)}
	binary.BigEndian.PutUint64(header[2:], e.Term)
	return append(append(b, header[:]...), e.Data...)
}

// parseEntry decodes the value of an entry. The entry's data aliases value.
func parseEntry(value []byte, index uint64) (e consensus.Entry, err error) {
	if len(value) > 0 {
		if err := format.Check("the log entry", uint32(value[0])); err != nil {
			return e, err
		}
	}
	if len(value) < entryHeaderBytes || value[0] != entryFormat || value[entryHeaderBytes-1] != 0 {
		return e, errEntry
	}
	switch kind := consensus.Kind(value[1]); kind {
	case consensus.KindCommand, consensus.KindEmpty, consensus.KindConfiguration:
		return consensus.Entry{Index: index, Term: binary.BigEndian.Uint64(value[2:]), Kind: kind, Data: value[entryHeaderBytes:]}, nil
	}
	return e, errEntry
}

package transport

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/encoding/protowire"
)

// entryOf returns a message that replicates one entry of the given size. Its epoch is the given label.
func entryOf(t *testing.T, shard uint32, label uint64, size int) Envelope {
	t.Helper()
	const entries, data = 7, 4
	field := func(b []byte, n protowire.Number, value []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(b, n, protowire.BytesType), value)
	}
	appendInTermOne := []byte{0, 0x08, 3, 0x20, 1}
	e := Envelope{Shard: shard, Epoch: label}
	if err := e.Decode(field(appendInTermOne, entries, field(nil, data, make([]byte, size)))); err != nil {
		t.Fatal(err)
	}
	return e
}

func TestSmallMessagesOvertakeTheBacklogsOfOtherGroups(t *testing.T) {
	t.Parallel()
	const small, large = 100, 2 * chunkBytes
	b := backlog{messages: []Envelope{
		entryOf(t, 1, 10, large), entryOf(t, 1, 11, small), entryOf(t, 1, 12, large),
		entryOf(t, 0, 1, large), entryOf(t, 0, 2, large), entryOf(t, 0, 3, large), entryOf(t, 2, 20, small),
	}}
	var got [][]uint64
	for len(b.messages) > 0 {
		var labels []uint64
		for _, m := range b.next() {
			labels = append(labels, m.Epoch)
		}
		got = append(got, labels)
	}
	if diff := cmp.Diff([][]uint64{{20, 10}, {1}, {11, 12}, {2}, {3}}, got); diff != "" {
		t.Error(diff)
	}
}

package persistence_test

import (
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	journalv1 "writ/proto/writ/journal/v1"
	recordv1 "writ/proto/writ/record/v1"
)

// sizeByRule returns the content of one item with a payload of the given size, by the rule in
// docs/reference/limits.md.
func sizeByRule(payload, overhead int) float64 {
	return float64(overhead) + 1.1*float64(payload) + 0.5*float64(min(payload, 1500))
}

// The sizing rule of the manual is sufficient, for UUID ids, after items were added and overwritten.
func TestSizingRule(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("writes about 100 MB")
	}
	now := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()
	const entityOverhead = 120
	type item struct {
		name     string
		sizes    []int
		overhead int
		// put writes item i, with an id that is a UUID.
		put func(d *docs, id string, i, size int)
	}
	for _, item := range []item{
		{"state", []int{100, 400, 700, 1000, 1400, 1900, 2100, 3000, 10_000, 1_000_000}, entityOverhead, func(d *docs, id string, _, size int) {
			d.putState(id, size)
		}},
		{"table entry", []int{10, 100, 1000, 10_000}, 120, func(d *docs, id string, i, size int) {
			d.must(d.entries(fmt.Sprintf("%036d", i%20), map[string][]byte{"table\x00" + id: d.bytes(size)}))
		}},
		{"journal entry", []int{100, 1000}, 300, func(d *docs, _ string, i, size int) {
			event, err := proto.Marshal(&journalv1.Entry{
				Sequence: uint64(i), Time: now, LogTime: now, Version: uint64(i), Type: "shop.v1.OrderPlaced", Data: d.bytes(size),
			})
			noError(d.tb, err)
			d.must(d.entries(fmt.Sprintf("%036d", i%20), map[string][]byte{fmt.Sprintf("journal\x00%08x", i): event}))
		}},
		// The rows below also store an entity for each item.
		{"index value", []int{4, 36}, entityOverhead + 170, func(d *docs, id string, _, size int) {
			r, c := d.commit(ref(id))
			c.Mutations[0].Indexed = indexedAs(d.uuid()[:size])
			d.must(r)
		}},
		{"expiry", []int{0}, entityOverhead + 150, func(d *docs, id string, _, _ int) {
			r, c := d.commit(ref(id))
			c.ExpireAt = now + d.random.Int64N(24)*int64(time.Hour)
			d.must(r)
		}},
		{"lane", []int{0}, entityOverhead + 350, func(d *docs, id string, i, _ int) {
			d.transfer(ref(id), ref(fmt.Sprintf("%036d", i%20)))
		}},
		{"timer", []int{10, 100}, entityOverhead + 350, func(d *docs, id string, _, size int) {
			due := now + d.random.Int64N(int64(24*time.Hour))
			data, err := proto.Marshal(&recordv1.Timer{
				Set: 1, Due: due, Next: due, Term: 1, SetAt: due, Cause: d.bytes(16),
				Message: &recordv1.Payload{Type: "shop.v1.ExpireOrder", Data: d.bytes(size)},
			})
			noError(d.tb, err)
			r, c := d.commit(ref(id))
			c.Mutations[0] = &recordv1.Mutation{
				Bucket: recordv1.Bucket_TIMERS, Subkey: []byte("expire"),
				Value: &recordv1.Payload{Type: "writ.record.v1.Timer", Data: data},
			}
			d.must(r)
		}},
	} {
		for _, size := range item.sizes {
			d := newDocs(t, config(t), newest)
			ids := make([]string, max(4, min(4000, 2<<20/max(size, 1))))
			for n := range 2 * len(ids) {
				i := d.random.IntN(len(ids))
				if n < len(ids) {
					i, ids[n] = n, d.uuid()
				}
				item.put(d, ids[i], i, size)
				if (n+1)%(len(ids)/4) == 0 {
					flush(t, d.Store)
				}
			}
			flush(t, d.Store)
			d.AwaitSweep()
			_, live := d.FileBytes()
			got, want := float64(live)/float64(len(ids)), sizeByRule(size, item.overhead)
			t.Logf("%s of %d bytes: %.0f bytes of content, %.2f of the rule", item.name, size, got, got/want)
			if got > want {
				t.Error("the rule does not hold")
			}
			noError(t, d.Close())
		}
	}
}

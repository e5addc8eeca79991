package persistence_test

import (
	"fmt"
	"testing"
	"time"

	recordv1 "writ/proto/writ/record/v1"
)

// A handler that runs behind many deletions asks for each gap between them. If each answer
// walked over all later ones, this would take a thousand times as long, and hold up Apply.
func TestFirstEntryEndsWithItsRange(t *testing.T) {
	t.Parallel()
	const n = 30_000
	s := newShard(t, create(t, config(t)))
	for _, value := range []*recordv1.Payload{{Type: "line"}, nil} {
		flush(t, s.Store)
		r, c := s.commit(ref("cart"))
		for i := range n {
			c.Mutations = append(c.Mutations, &recordv1.Mutation{Bucket: recordv1.Bucket_TABLES, Subkey: fmt.Append(nil, "b", i), Value: value, Delete: value == nil})
		}
		noError(t, s.tryIndexed(r))
	}
	began := time.Now()
	for i := range n {
		if e, err := s.FirstEntry(ref("cart"), "a", "b"); e != nil || err != nil || time.Since(began) > 10*time.Second {
			t.Fatalf("read %d after %v: %v, %v", i, time.Since(began), e, err)
		}
	}
}

package persistence

import (
	"bytes"
	"fmt"
	"testing"
)

func TestLookupsReturnOnlyWhatWasKept(t *testing.T) {
	t.Parallel()
	var l lookups
	for _, value := range [][]byte{[]byte("value"), nil, {}, []byte("v")} {
		given := bytes.Clone(value)
		l.keep(stateBucket, "key", given)
		clear(given) // the file's pages do not outlive the read
		if got, ok := l.get(stateBucket, "key"); !ok || !bytes.Equal(got, value) || (got == nil) != (value == nil) {
			t.Errorf("kept %#v, got %#v, %t", value, got, ok)
		}
	}
	if _, ok := l.get(lanesBucket, "key"); ok {
		t.Error("the key is found in another bucket")
	}
	for n := range 10 * len(l) {
		if _, ok := l.get(stateBucket, fmt.Sprint(n)); ok {
			t.Errorf("key %d is found, but was never kept", n)
		}
	}
	l.keep(stateBucket, "large", make([]byte, maxLookup))
	if _, ok := l.get(stateBucket, "large"); ok {
		t.Error("a large value is kept")
	}
}

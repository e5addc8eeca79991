package plain

import (
	"fmt"
	"testing"
)

func TestFilterKnowsEveryKey(t *testing.T) {
	t.Parallel()
	var f bloomFilter
	const keys = 5 * minBloomKeys
	alarms := 0
	for i := range keys {
		f.add(fmt.Append(nil, "key", i))
	}
	for i := range keys {
		if !f.mayHold(bloomBits(fmt.Append(nil, "key", i))) {
			t.Fatalf("key %d is not known", i)
		}
		if f.mayHold(bloomBits(fmt.Append(nil, "other", i))) {
			alarms++
		}
	}
	if alarms > keys/10 {
		t.Errorf("%d false alarms in %d", alarms, keys)
	}
	if new(bloomFilter).mayHold(bloomBits([]byte("x"))) {
		t.Error("an empty filter holds a key")
	}
}

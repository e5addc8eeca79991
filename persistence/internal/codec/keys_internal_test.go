package codec

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/quick"

	"github.com/cespare/xxhash/v2"

	"writ/base/model"
	"writ/sharding"
)

// words makes values with slices comparable; nil and empty are one.
func words(v any) string { return strings.ReplaceAll(fmt.Sprintf("%+q", v), "<nil>", `""`) }

func TestKeysComeApartAgain(t *testing.T) {
	t.Parallel()
	law := func(a, b model.Ref, rest string) bool {
		first, second, left, err := CutLane(LaneKey(a, b) + rest)
		return err == nil && first == a && second == b && left == rest
	}
	if err := quick.Check(law, nil); err != nil {
		t.Error(err)
	}
	for _, key := range []string{"", "\x05abc", "\x01a", "\x01a\x01b", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff", "\x01a\x01b\x01c", "\xff"} {
		if _, _, _, err := CutLane(key); err == nil {
			t.Errorf("%q came apart", key)
		}
	}
}

// Different entities never share a key, wherever the parts are cut.
func TestKeysAreUnambiguous(t *testing.T) {
	t.Parallel()
	law := func(a, b model.Ref) bool { return a == b || StateKey(a) != StateKey(b) }
	if err := quick.Check(law, nil); err != nil {
		t.Error(err)
	}
	if a, b := (model.Ref{Tenant: "ab", Kind: "c"}), (model.Ref{Tenant: "a", Kind: "bc"}); StateKey(a) == StateKey(b) {
		t.Error("two entities have one key")
	}
}

// The prefix of an entity's keys is what sharding hashes.
func TestNamesAreHashedAsShardingDoes(t *testing.T) {
	t.Parallel()
	law := func(r model.Ref) bool {
		n := Name{[]byte(r.Tenant), []byte(r.Kind), []byte(r.ID)}
		return xxhash.Sum64(AppendName(nil, n)) == sharding.Hash(r) && bytes.Equal(AppendName(nil, n), AppendRef(nil, r)) && n.Ref() == r
	}
	if err := quick.Check(law, nil); err != nil {
		t.Error(err)
	}
}

func TestAfter(t *testing.T) {
	t.Parallel()
	for prefix, want := range map[string]string{"": "", "a": "b", "a\xff": "b", "\xff\xff": "", "ab\xff\xff": "ac"} {
		if got := PrefixEnd(prefix); got != want {
			t.Errorf("after %q is %q, want %q", prefix, got, want)
		}
	}
}

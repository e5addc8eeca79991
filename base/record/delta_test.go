package record

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestPatchIsAsLongAsTheChanges(t *testing.T) {
	const seed = 1
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	for range 300 {
		var old []byte
		for i := range r.IntN(200) {
			old = fmt.Appendf(old, "a record that repeats the same long text, apart from its number %d;", i)
		}
		value, edits := slices.Clone(old), r.IntN(5)
		for range edits {
			at := r.IntN(len(value) + 1)
			value = slices.Replace(value, at, min(len(value), at+r.IntN(30)), fmt.Append(nil, r.Uint64())...)
		}
		patch := Diff(old, value)
		if got, err := Patch(old, patch, len(value)); err != nil || !bytes.Equal(got, value) {
			t.Fatalf("%q became %q, %v; want %q", old, got, err, value)
		}
		if len(patch) > 16+100*edits {
			t.Errorf("%d edits of %d bytes take %d bytes", edits, len(old), len(patch))
		}
	}
}

func TestStoredPatchStillApplies(t *testing.T) {
	got, err := Patch([]byte("0123456789"), []byte("\x83\x92\x06\xe3\x00\x01\x09"), 100)
	if string(got) != "123456789" {
		t.Errorf("got %q, %v", got, err)
	}
}

func FuzzApply(f *testing.F) {
	old := bytes.Repeat([]byte("0123456789abcdefghij"), 4)
	f.Add(old, append([]byte("x"), old...))
	f.Add(old, Diff(old, old[3:]))
	f.Fuzz(func(t *testing.T, old, other []byte) {
		if got, _ := Patch(old, other, 100); len(got) > 100 {
			t.Errorf("the result has %d bytes", len(got))
		}
		patch := Diff(old, other)
		if got, err := Patch(old, patch, len(other)); err != nil || !bytes.Equal(got, other) {
			t.Errorf("got %q, %v", got, err)
		}
		if got, err := Patch(append([]byte("y"), old...), patch, len(other)); err == nil && !bytes.Equal(got, other) {
			t.Errorf("another value became %q", got)
		}
	})
}

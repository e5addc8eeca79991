package commandjson

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
)

// Pointer names a part of a value, as in RFC 6901: "/data/amount". The empty one is the whole.
type Pointer string

var pointerForm = regexp.MustCompile(`^(/([^/~]|~[01])+)*$`)

// UnmarshalText implements [encoding.TextUnmarshaler].
func (p *Pointer) UnmarshalText(text []byte) error {
	if !pointerForm.Match(text) || strings.TrimSpace(string(text)) != string(text) {
		return errors.New(`write a JSON pointer, such as "/data/amount"`)
	}
	*p = Pointer(text)
	return nil
}

// At is the part that a pointer names, nil if there is none. Whatever is within a null is null.
// With embedded, the pointer may lead into a text that holds an object: see [Value.Embedded].
func (v *Value) At(p Pointer, embedded bool) *Value {
	for _, step := range strings.Split(string(p), "/")[1:] {
		if v == nil || v.Sort == Null {
			break
		}
		if embedded {
			v = v.Embedded()
		}
		if i, err := strconv.Atoi(step); v.Sort == List && err == nil && i >= 0 && i < len(v.Members) {
			v = &v.Members[i]
		} else {
			v = v.Get(strings.ReplaceAll(strings.ReplaceAll(step, "~1", "/"), "~0", "~"))
		}
	}
	return v
}

package commandjson

import (
	"errors"
	"regexp"
	"strconv"
	"strings"
)

// Pointer is a JSON pointer as in RFC 6901, such as "/data/amount". The empty pointer refers to the whole
// value.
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

// At returns the part of v that a pointer refers to, or nil if there is none. A pointer that leads through a
// null returns that null. If embedded is set, the pointer may lead into a string that contains an object; see
// [Value.Embedded].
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

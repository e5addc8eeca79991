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

// At returns the part of v that the JSON pointer p refers to, or nil if there is none. If the path meets a
// JSON null before its end, At returns that null. If the flag "embedded" is true, the path may continue
// inside a string that contains a JSON object; see [Value.Embedded].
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

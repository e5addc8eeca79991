package sink

import (
	"encoding/json"
	"testing"
)

// A call in doubt is repeated only if its body has the same bytes, also after an upgrade.
func TestJoinJSONKeepsTexts(t *testing.T) {
	const text = "\"<\u2028\u2029&\\u0041\""
	got, err := joinJSON(map[string]json.RawMessage{"b": []byte(text), "a": []byte("[1.0, 2]")})
	if want := `{"a":[1.0,2],"b":` + text + `}`; err != nil || string(got) != want {
		t.Errorf("got %+q (%v), want %+q", got, err, want)
	}
}

package commandjson

import (
	"strings"
	"testing"

	"writ/base/textutil"
)

func TestStringsHoldNoValues(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		`{"a": "1,2,[{"}`:          1,
		`{"a\",": [1, 2]}`:         3,
		`{"a\\": [1, 2], "b": ""}`: 4,
		"\xff\xfe\"\x4e,\x00":      1, // in UTF-16, this is no quotation mark
	} {
		if got := Values([]byte(text)); got != want {
			t.Errorf("%s has %d values, want %d", text, got, want)
		}
	}
	if text := []byte(`"{\"a\": [1, 2]}"`); EmbeddedCost(text) <= Cost(text) {
		t.Error("the values of embedded JSON cost nothing")
	}
	if text := []byte(`{"csv": "1,2,{3}"}`); EmbeddedCost(text) != Cost(text) {
		t.Error("a text counts as embedded JSON")
	}
}

func TestNestingNamesItsLimit(t *testing.T) {
	t.Parallel()
	text := []byte(`{"a":` + strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000) + "}")
	_, body := Body(text)
	_, file := textutil.JSONObject(text)
	for _, err := range []error{body, file} {
		if err == nil || !strings.Contains(err.Error(), "nested too deeply: at most 100") {
			t.Errorf("got %v", err)
		}
	}
}

package fieldtype

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
)

const spelledJSON = ` {"b": [1.50, -0, 1E400, {"y": null, "x": true}], "\u0061": "\/\u0022\u000a\u001F\ud83d\ude00\\u<", "": {}} `

func TestCanonicalJSONNeverChanges(t *testing.T) {
	const want = `{"":{},"a":"/\"\n\u001f😀\\u<","b":[1.50,-0,1E400,{"x":true,"y":null}]}`
	if got, err := CanonicalJSON(spelledJSON); string(got) != want || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestRefusedJSON(t *testing.T) {
	deepest := strings.Repeat("[", maxJSONDepth) + strings.Repeat("]", maxJSONDepth)
	for want, texts := range map[error][]string{
		nil:              {deepest, strings.Repeat("1", maxJSONBytes), `"\ufffd"`},
		errNotJSON:       {" ", "NaN", "1 2", "\"\xff\""},
		errDeepJSON:      {"[" + deepest + "]"},
		errLargeJSON:     {strings.Repeat("1", maxJSONBytes+1)},
		errHalfCharacter: {`"\ud800"`, `"\udc00\ud800"`},
		errRepeatedKey:   {`[{"a":1,"b":2,"\u0061":3}]`},
	} {
		for _, text := range texts {
			if _, err := CanonicalJSON(text); !errors.Is(err, want) {
				t.Errorf("%.80s: %v, want %v", text, err, want)
			}
		}
	}
}

// FuzzCanonicalJSON checks that the result has the text's value, and is the same for another spelling.
func FuzzCanonicalJSON(f *testing.F) {
	f.Add(spelledJSON)
	f.Fuzz(func(t *testing.T, text string) {
		canonical, err := CanonicalJSON(text)
		if err != nil {
			return
		}
		decode := func(text string) (value any) {
			d := json.NewDecoder(strings.NewReader(text))
			d.UseNumber()
			if err := d.Decode(&value); err != nil {
				t.Fatal(err)
			}
			return value
		}
		respelled, _ := json.MarshalIndent(decode(text), "", " ")
		again, _ := CanonicalJSON(string(respelled))
		if !reflect.DeepEqual(decode(text), decode(string(canonical))) || !bytes.Equal(canonical, again) {
			t.Errorf("%s became %s, and after respelling %s", text, canonical, again)
		}
	})
}

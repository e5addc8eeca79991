package commandjson

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// FuzzParseAny compares every value and its raw text with what encoding/json reads.
func FuzzParseAny(f *testing.F) {
	for _, seed := range []string{`-1.5e3`, ` {"a\\" : [1 ,true,null,{ }, []],	"\u00e9\"":"x,]", "":false} `, `{"a":1,"a":2}`, `[1,`, ``} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if v, err := ParseAny(text); err == nil {
			if !bytes.Equal(v.Raw, bytes.TrimSpace(text)) {
				t.Errorf("read %q of %q", v.Raw, text)
			}
			compareWithDecoder(t, *v)
		}
	})
}

func compareWithDecoder(t *testing.T, v Value) (want any) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(v.Raw))
	decoder.UseNumber()
	err := decoder.Decode(&want)
	list, object := []any{}, map[string]any{}
	for _, member := range v.Members {
		list = append(list, compareWithDecoder(t, member))
	}
	for i, name := range v.Names {
		object[name] = list[i]
	}
	got := map[Sort]any{Object: object, List: list, Text: v.Text, Number: json.Number(v.Text), Bool: string(v.Raw) == "true"}[v.Sort]
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%q: got %v, want %v: %v", v.Raw, got, want, err)
	}
	return want
}

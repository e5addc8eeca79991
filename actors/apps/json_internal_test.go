package apps

import (
	"bytes"
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"writ/base/commandjson"
	"writ/base/fieldtype"
	"writ/base/model"
)

func withJSON(t *testing.T) *Version {
	t.Helper()
	v, err := withFields(`string one = 1 <type: JSON>; repeated string list = 2 <type: JSON>; map<string, string> by = 3 <type: JSON>;
		S inner = 4; string plain = 5;`)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// withStrings returns a message whose JSON fields are given as the strings that they store.
func withStrings(t *testing.T, v *Version, fields string) proto.Message {
	t.Helper()
	m := v.Message("a.S").New().Interface()
	if err := protojson.Unmarshal([]byte(fields), m); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestJSONFieldsInEveryShape(t *testing.T) {
	const text = `{"one":"12","list":[null,1e400,[]],"by":{"k":{"b":0.10,"a":""}},"inner":{"one":null},"plain":"{}"}`
	m := withJSON(t).Message("a.S").New().Interface()
	if err := (commandjson.Discard{}).Reply([]byte(text), m); err != nil {
		t.Fatal(err)
	}
	if got, err := commandjson.Marshal(protojson.MarshalOptions{}, m); string(got) != text || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestBadJSONIsRefusedButShown(t *testing.T) {
	const text = `{"inner":{"list":["{"]}}`
	m := withStrings(t, withJSON(t), text)
	_, unwritten := fieldtype.Marshal(m)
	for _, err := range []error{unwritten, fieldtype.Error(fieldtype.CheckInput(m))} {
		if fmt.Sprint(err) != "inner.list[0]: must be JSON" {
			t.Error(err)
		}
	}
	if got, err := commandjson.Marshal(protojson.MarshalOptions{}, m); string(got) != text || err != nil {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestFingerprintsIgnoreTheSpellingOfJSON(t *testing.T) {
	v := withJSON(t)
	for fields, want := range map[string]bool{`{"one":%q}`: true, `{"list":[%q]}`: true, `{"inner":{"by":{"k":%q}}}`: true, `{"plain":%q}`: false} {
		of := func(text string) []byte { return model.Fingerprint(withStrings(t, v, fmt.Sprintf(fields, text))) }
		for a, b := range map[string]string{`{"b":1, "a":2}`: `{"a":2,"b":1}`, "1\n": "1", " 1": "1"} {
			if bytes.Equal(of(a), of(b)) != want || bytes.Equal(of("[1,2]"), of("[2,1]")) {
				t.Errorf("%s with %q and %q", fields, a, b)
			}
		}
	}
}

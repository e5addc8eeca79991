package fieldtype

import (
	"encoding/json"
	"os"
	"testing"

	schemav1 "writ/proto/writ/schema/v1"
)

// FuzzRead starts from the spellings with which the libraries are tested too.
func FuzzRead(f *testing.F) {
	var spellings map[string]map[string]string
	data, err := os.ReadFile("../../../test/sdk/testdata/spellings.json")
	if err == nil {
		err = json.Unmarshal(data, &spellings)
	}
	if err != nil {
		f.Fatal(err)
	}
	for _, texts := range spellings {
		for text := range texts {
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		for name, known := range spellings {
			of := Type{&schemav1.Field{Type: schemav1.Type(schemav1.Type_value[name])}}
			got, err := of.Read(text)
			if want, listed := known[text]; listed && ((err != nil) != (want == "") || (err == nil && got != want)) {
				t.Errorf("%s %q reads as %q (%v), want %q", name, text, got, err, want)
			}
			if again, errAgain := of.Read(got); again != got || (err == nil) != (errAgain == nil) {
				t.Errorf("%s %q reads as %q, and that as %q (%v)", name, text, got, again, errAgain)
			}
		}
	})
}

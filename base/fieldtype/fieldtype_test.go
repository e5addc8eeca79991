package fieldtype

import (
	"encoding/json"
	"math/big"
	"os"
	"testing"

	schemav1 "writ/proto/writ/schema/v1"
)

// FuzzRead starts from the spellings with which the libraries are tested too.
func FuzzRead(f *testing.F) {
	var spellings map[string]map[string]string
	data, err := os.ReadFile("../../sdk/testdata/spellings.json")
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

func FuzzPlainDecimal(f *testing.F) {
	for text, want := range map[string]string{
		"1.0E+3": "1000", "0E-8": "0.00000000", "-1.250e1": "-12.50", "12.5e-3": "0.0125", "0E+2": "0", "12.50": "12.50", "1e101": "1e101", "junk": "junk",
	} {
		if got := plainDecimal(text); got != want {
			f.Errorf("%s is written as %s, want %s", text, got, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		plain := plainDecimal(text)
		if plain == text {
			return
		}
		want, _ := new(big.Rat).SetString(readDecimal(text))
		if got, ok := new(big.Rat).SetString(plain); !ok || got.Cmp(want) != 0 {
			t.Errorf("%s is written as %s", text, plain)
		}
	})
}

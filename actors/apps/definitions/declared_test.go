package definitions_test

import (
	"slices"
	"testing"

	"writ/actors/apps/definitions"
)

func TestComplete(t *testing.T) {
	t.Parallel()
	const declared = `{"http":{"declined":[402],"headers":{"a":"1"}},"rate":5}`
	d := definitions.Declarations{"bank": declared}
	for _, tc := range []struct {
		given, want string
		changed     []string
	}{
		{`{}`, declared, nil},
		{`{"http":{"url":"a&b"}}`, `{"http":{"declined":[402],"headers":{"a":"1"},"url":"a&b"},"rate":5}`, []string{"http.url"}},
		{`{"http":{"headers":{"b":"2"}},"rate":null}`, `{"http":{"declined":[402],"headers":{"b":"2"}}}`, []string{"http.headers", "rate"}},
		{`{"http":null,"nats":{"x":1}}`, `{"nats":{"x":1},"rate":5}`, []string{"http.declined", "http.headers", "nats.x"}},
	} {
		got := d.Complete("bank", tc.given)
		if changed := definitions.Changed(declared, got); got != tc.want || !slices.Equal(changed, tc.changed) {
			t.Errorf("%s: %s, changing %v", tc.given, got, changed)
		}
	}
	if got := d.Complete("bank", ""); got != "" {
		t.Errorf("no definition became %s", got)
	}
}

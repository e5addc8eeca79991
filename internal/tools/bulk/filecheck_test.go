package bulk

import (
	"testing"

	"writ/actors/client"
)

func TestAtLeastOnceIsRecognizedByItsDetail(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		message string
		details map[string]string
		want    bool
	}{
		{"any wording", map[string]string{"at_least_once": "true"}, true},
		{`the key "is at least once" is too long`, nil, false},
	} {
		e := new(client.Error)
		e.Reason, e.Message, e.Details = client.ReasonInvalid, c.message, c.details
		if got := keepsNoOutcome(e); got != c.want {
			t.Errorf("%q: got %t", c.message, got)
		}
	}
}

func TestRepeatedKeysEvictNoFilter(t *testing.T) {
	t.Parallel()
	var f keyFilter
	f.again([]byte("k"))
	f.n = keyFilterSize
	for i := range 2 * keyFilters {
		if !f.again([]byte("k")) {
			t.Fatalf("repetition %d is not noticed", i)
		}
	}
}

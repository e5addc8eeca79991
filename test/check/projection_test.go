package check_test

import (
	"strings"
	"testing"
	"time"

	"writ/test/check"
)

func TestProjection(t *testing.T) {
	read := func(at int64, entries check.Heard, revisions ...uint32) check.Folded {
		return check.Folded{Entity: "d", Begin: time.Unix(at, 0), End: time.Unix(at+1, 0), Revisions: revisions, Entries: map[string]check.Heard{"j": entries}}
	}
	whole := read(100, "1-5", 2)
	for name, c := range map[string]struct {
		reads []check.Folded
		final check.Folded
		want  string
	}{
		"sound":             {[]check.Folded{read(0, ""), read(2, "1-4", 1), read(4, "1-3", 2)}, whole, ""},
		"concurrent":        {[]check.Folded{read(2, "1-3", 2), read(3, "1-2", 1)}, whole, ""},
		"twice":             {[]check.Folded{read(2, "1-2 2", 1)}, whole, "has folded"},
		"invented":          {[]check.Folded{read(2, "1-6", 1)}, whole, "has folded"},
		"mixed":             {[]check.Folded{read(2, "1-2", 1, 2)}, whole, "mixed"},
		"early":             {[]check.Folded{read(2, "1-2", 2)}, whole, "before the deploy"},
		"earlier revision":  {[]check.Folded{read(2, "1-3", 2), read(4, "1-4", 1)}, whole, "gone back"},
		"fewer entries":     {[]check.Folded{read(2, "1-3", 1), read(4, "1-2", 1)}, whole, "gone back"},
		"empty in a switch": {[]check.Folded{read(2, "1-3", 1), read(4, "")}, whole, "gone back"},
		"lost":              {nil, read(100, "1-4", 2), "in the end"},
		"never switched":    {nil, read(100, "1-5", 1), "in the end"},
	} {
		err := check.Projection(check.Rebuilds{
			Entity: map[string]string{"j": "d"}, Length: map[string]int64{"j": 5}, Before: map[uint32]map[string]int64{2: {"j": 3}},
			Reads: c.reads, Final: []check.Folded{c.final}, Revision: 2,
		})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

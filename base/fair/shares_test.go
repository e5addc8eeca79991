package fair

import (
	"fmt"
	"testing"
)

func TestNobodyTakesAllOfAPool(t *testing.T) {
	const limit = 1000
	for name, test := range map[string]struct {
		greedy func(i int) Owner
		other  Owner
	}{
		"an entity":       {func(int) Owner { return Owner{"t", "a", "1"} }, Owner{"t", "a", "2"}},
		"twenty entities": {func(i int) Owner { return Owner{"t", "a", fmt.Sprint(i % 20)} }, Owner{"t", "a", "new"}},
		"a broadcast":     {func(i int) Owner { return Owner{"t", "a", fmt.Sprint(i)} }, Owner{"t", "b", "1"}},
		"a tenant's kind": {func(int) Owner { return Owner{"t", "a", ""} }, Owner{"u", "a", ""}},
		"a kind":          {func(i int) Owner { return Owner{fmt.Sprint(i), "a", ""} }, Owner{"1", "b", ""}},
		"a tenant":        {func(i int) Owner { return Owner{"t", fmt.Sprint(i), ""} }, Owner{"u", "1", ""}},
	} {
		var s Shares
		var used int64
		var added []Owner
		for i := range 2 * limit {
			if o := test.greedy(i); s.Allows(o, used, limit) {
				used++
				if Contended(used, limit) {
					s.Add(o, 1)
					added = append(added, o)
				}
			}
		}
		if allowed := s.Allows(test.other, used, limit); !allowed || used < limit*4/5 || used > limit*5/4 {
			t.Errorf("%s took %d of %d; another owner is allowed: %t", name, used, limit, allowed)
		}
		for _, o := range added {
			s.Add(o, -1)
		}
		if len(s.held) > 0 {
			t.Errorf("%s: %d groups are remembered", name, len(s.held))
		}
	}
}

package heap

import "testing"

func TestHugePagesFitTheBudget(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ floor, limit, want uint64 }{
		{128, 128, 0},
		{128, 1000, 0},
		{128, 1024, 64},
		{128, 4096, 256},
		{1024, 65536, 256},
		{32, 4096, 64},
		{0, 4096, 0},
	} {
		if got := hugeBytes(c.floor<<20, c.limit<<20) >> 20; got != c.want {
			t.Errorf("a floor of %d MiB in a budget of %d gets %d MiB of huge pages, want %d", c.floor, c.limit, got, c.want)
		}
	}
}

package remote

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"writ/base/model"
	"writ/base/workerproto"
)

func numbered(i int) string { return fmt.Sprintf("%07d", i) }

// evenTable has the even numbers below twice its size as keys.
func evenTable(size int) (keys sortedKeys) {
	for i := range size {
		keys = append(keys, "t\x00"+numbered(2*i))
	}
	return keys
}

// asker plays a worker, and counts the entries that all round trips have carried.
type asker struct {
	task  task
	table sortedKeys
	sent  int
	// former leaves out Need.Keys, as the libraries of 0.13.0 do.
	former bool
	isSlow bool
}

func (a *asker) ask(from string, keys []string, to *string) error {
	f := &workerproto.Frame{}
	need := &workerproto.Need{Table: "t", From: f.Add([]byte(from)), Reverse: to != nil}
	for _, key := range keys {
		if !a.former {
			need.Keys = append(need.Keys, f.Add([]byte(key)))
		}
	}
	if to != nil && *to != "" {
		need.To = new(f.Add([]byte(*to)))
	}
	a.task.frame = &received{Frame: f}
	err := a.task.supplyEntries(a.table, need, a.isSlow)
	for i, p := range a.task.pages {
		if i > 0 && (a.task.pages[i-1].to == "" || a.task.pages[i-1].to > p.from) {
			return fmt.Errorf("the page from %q overlaps the one before it", p.from)
		}
	}
	entries, _ := measure(a.task.pages, 0)
	a.sent += entries
	return err
}

func (a *asker) page(key string) *page {
	if p, _ := (reader{task: &a.task, table: "t"}).around(key); p.covers(key) {
		return p
	}
	return nil
}

// get looks up keys one by one, and starts again after each miss.
func (a *asker) get(t *testing.T, keys []string) {
	t.Helper()
	for i := 0; i < len(keys); i++ {
		p := a.page(keys[i])
		if p == nil {
			if err := a.ask(keys[i], keys[i:i+1], nil); err != nil {
				t.Fatalf("lookup %d: %v", i, err)
			}
			i = -1
			continue
		}
		_, want := slices.BinarySearch(a.table, "t\x00"+keys[i])
		if at := p.rank(keys[i]); want != (at < len(p.entries) && p.key(at) == keys[i]) {
			t.Fatalf("the page from %q to %q is wrong about %q", p.from, p.to, keys[i])
		}
	}
}

// scan reads n entries from each of some keys on, and starts again after each miss.
func (a *asker) scan(n int, starts ...string) error {
	for _, key := range starts {
		for left := n; left > 0; {
			p := a.page(key)
			if p == nil {
				if err := a.ask(key, nil, nil); err != nil {
					return err
				}
				return a.scan(n, starts...)
			}
			left, key = left-len(p.entries)+p.rank(key), p.to
		}
	}
	return nil
}

func randomKeys(seed uint64, n, size int) (keys []string) {
	r := rand.New(rand.NewPCG(seed, 0))
	for range n {
		keys = append(keys, numbered(r.IntN(2*size)))
	}
	return keys
}

func TestReadAhead(t *testing.T) {
	t.Parallel()
	const size = 200_000
	large := evenTable(size)
	t.Run("scattered lookups get none", func(t *testing.T) {
		t.Parallel()
		for former, most := range map[bool]int{false: 12_000, true: 40_000} {
			a := asker{table: large, former: former}
			a.get(t, randomKeys(1, 100, size))
			if a.sent > most {
				t.Errorf("100 lookups have carried %d entries, want at most %d", a.sent, most)
			}
		}
	})
	t.Run("consecutive lookups take few round trips", func(t *testing.T) {
		t.Parallel()
		for _, step := range []int{2, -2, 6, -6} {
			var keys []string
			for i := range 5000 {
				keys = append(keys, numbered(size+i*step))
			}
			a := asker{table: large}
			a.get(t, keys)
			if a.task.misses > 15 {
				t.Errorf("step %d takes %d round trips", step, a.task.misses)
			}
		}
	})
	t.Run("many lookups get a small table whole", func(t *testing.T) {
		t.Parallel()
		a := asker{table: evenTable(5000)}
		a.get(t, randomKeys(2, 3000, 5000))
		if a.task.misses > 70 {
			t.Errorf("they take %d round trips", a.task.misses)
		}
	})
	t.Run("many lookups in parts of a large table get those parts", func(t *testing.T) {
		t.Parallel()
		var spaced, twoParts []string
		for i, key := range randomKeys(6, 1000, 5000) {
			spaced, twoParts = append(spaced, numbered(size+40*i)), append(twoParts, fmt.Sprintf("0%d%s", 1+i%2*2, key[2:]))
		}
		backwards, part := slices.Clone(spaced), randomKeys(7, 1000, 15_000)
		slices.Reverse(backwards)
		for name, c := range map[string]struct {
			keys   []string
			isSlow bool
			most   int
		}{
			"evenly spaced": {spaced, false, 40}, "backwards": {backwards, false, 40}, "sorted": {slices.Sorted(slices.Values(randomKeys(8, 500, 20_000))), false, 70},
			"random": {part, false, maxSlowReads}, "two parts": {twoParts, false, maxSlowReads}, "a slow handler": {part, true, 20},
		} {
			for _, former := range []bool{false, true} {
				a := asker{table: large, former: former, isSlow: c.isSlow}
				a.get(t, c.keys)
				if a.task.misses > c.most {
					t.Errorf("%s: they take %d round trips, want at most %d", name, a.task.misses, c.most)
				}
			}
		}
	})
	t.Run("several keys take one round trip", func(t *testing.T) {
		t.Parallel()
		a, keys := asker{table: large}, randomKeys(3, 10_000, size)
		if err := a.ask(slices.Min(keys), keys, nil); err != nil {
			t.Fatal(err)
		}
		a.get(t, keys)
		if a.task.misses != 1 {
			t.Errorf("they take %d round trips", a.task.misses)
		}
	})
	t.Run("only what is read counts", func(t *testing.T) {
		t.Parallel()
		starts := []string{numbered(0), numbered(100_000), numbered(200_000), numbered(300_000)}
		if err := (&asker{table: large}).scan(6000, starts...); err != nil {
			t.Errorf("24,000 entries: %v", err)
		}
		if a := (&asker{table: large}); model.ReasonOf(a.scan(26_000, "")) != model.TooLarge || a.task.misses > 12 {
			t.Errorf("26,000 entries were not refused, or only after %d round trips", a.task.misses)
		}
	})
	t.Run("a range passes other pages", func(t *testing.T) {
		t.Parallel()
		a := asker{table: large}
		a.get(t, randomKeys(5, 40, 20_000))
		lookups := a.task.misses
		if err := a.scan(20_000, ""); err != nil || a.task.misses-lookups > 15 {
			t.Errorf("it takes %d round trips, and ends with %v", a.task.misses-lookups, err)
		}
	})
	t.Run("a reverse range passes other pages", func(t *testing.T) {
		t.Parallel()
		a := asker{table: evenTable(20_000)}
		a.get(t, randomKeys(4, 40, 20_000))
		lookups, entries := a.task.misses, 0
		for to := ""; ; {
			i := slices.IndexFunc(a.task.pages, func(p page) bool { return p.to == to })
			if i < 0 {
				if err := a.ask("", nil, &to); err != nil {
					t.Fatal(err)
				}
				to, entries = "", 0
				continue
			}
			entries, to = entries+len(a.task.pages[i].entries), a.task.pages[i].from
			if to == "" {
				break
			}
		}
		if entries != 20_000 || a.task.misses-lookups > 20 {
			t.Errorf("it has %d entries, and takes %d round trips", entries, a.task.misses)
		}
	})
}

func TestAnOversizedResultNamesItsLimit(t *testing.T) {
	t.Parallel()
	r := &workerproto.Result{Error: new("it exceeds a frame"), TooLarge: map[string]int{workerproto.LimitRows: 5, workerproto.LimitEntries: 100_000}}
	for entries, want := range map[int]string{
		10_000:  "TOO_LARGE: too many changed entries of tables: 100000, limit entities.Entries is 10000",
		200_000: "TOO_LARGE: in a worker: it exceeds a frame",
	} {
		if got := (Limits{Rows: 1000, Entries: entries}).exceededBy(r); got.Error() != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

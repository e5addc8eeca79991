package backup

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newArchive(t *testing.T) *Archive {
	t.Helper()
	a, err := Open(t.Context(), Place{URL: t.TempDir()})
	must(t, err)
	return a
}

// dated adds a backup that is the given number of days old. If the cut over is not nil, the backup reuses
// that cut's shard file.
func dated(t *testing.T, a *Archive, days int, over *Cut) *Cut {
	t.Helper()
	at := time.Now().Add(time.Duration(-24*days) * time.Hour).Truncate(time.Second)
	id := newID(at)
	put := func(what string) File {
		f, err := a.put(t.Context(), id, what, writing([]byte(what)))
		must(t, err)
		return f
	}
	if over == nil {
		over = &Cut{Shards: []ShardCut{{File: put("shard-0")}}}
	}
	c := &Cut{ID: id, Backup: id, Until: at, Shards: over.Shards, MetaFile: put("meta")}
	must(t, a.writeManifest(t.Context(), c))
	return c
}

func TestRetention(t *testing.T) {
	t.Parallel()
	a := newArchive(t)
	ids := []string{dated(t, a, 2, nil).ID, dated(t, a, 4, nil).ID, dated(t, a, 6, nil).ID}
	must(t, a.store.Remove(t.Context(), dated(t, a, 1, nil).MetaFile.Name)) // the newest backup lacks a file, so it does not count
	l, err := a.List(t.Context())
	must(t, err)
	for rules, reused := range map[Retention]int{{}: 3, {Count: 1}: 0, {Count: 3}: 1, {Age: time.Second}: 0, {Age: 120 * time.Hour}: 2, {3, time.Hour}: 1} {
		for i, id := range ids {
			if rules.mayReuse(l, id) != (i < reused) {
				t.Errorf("%+v reuses the files of the newest %d backups, but says otherwise of number %d", rules, reused, i+1)
			}
		}
	}
	for rules, kept := range map[Retention]int{{}: 3, {Count: 1}: 1, {Count: 9}: 3, {Age: time.Second}: 1, {Age: 72 * time.Hour}: 2, {2, time.Hour}: 2, {1, 120 * time.Hour}: 3} {
		if got := rules.Expired(l); !slices.Equal(got, ids[kept:]) {
			t.Errorf("%+v removes %v, want %v", rules, got, ids[kept:])
		}
	}
}

func TestPruneLeavesWhatIsNeededOrForeign(t *testing.T) {
	t.Parallel()
	a := newArchive(t)
	first, second := dated(t, a, 3, nil), dated(t, a, 2, nil)
	third := dated(t, a, 1, second)
	running := newID(time.Now()) + "/running"
	stay := []string{"photos/backup.json", first.ID + "/notes.txt"}
	for _, name := range append([]string{running}, stay...) {
		must(t, a.store.Put(t.Context(), name, writing(nil)))
	}
	p, err := a.Prune(t.Context(), Retention{Count: 1})
	must(t, err)
	if len(p.Removed) != 2 || p.Bytes != 0 || p.Deferred == "" {
		t.Fatalf("beside a running backup: %+v", p)
	}
	must(t, os.Chtimes(filepath.Join(a.url, running), time.Time{}, time.Now().Add(-deadAfter)))
	_, err = a.Prune(t.Context(), Retention{})
	must(t, err)
	files, err := a.store.List(t.Context())
	must(t, err)
	stay = append(stay, second.Shards[0].File.Name, third.MetaFile.Name, manifestOf(third.ID, third.ID))
	for _, f := range files {
		if !slices.Contains(stay, f.Name) || len(files) != len(stay) {
			t.Fatalf("left are %v, want %v", files, stay)
		}
	}
}

func TestNoOlderStateIsPassedOff(t *testing.T) {
	t.Parallel()
	a := newArchive(t)
	first, second, damaged := dated(t, a, 3, nil), dated(t, a, 2, nil), dated(t, a, 1, nil)
	must(t, a.store.Put(t.Context(), manifestOf(damaged.ID, damaged.ID), writing([]byte("{}"))))
	l, err := a.List(t.Context())
	must(t, err)
	for p, want := range map[Point]string{
		{}:                                    "damaged",
		{ID: damaged.ID}:                      "damaged",
		{ID: "yesterday"}:                     "no backup",
		{ID: strings.ToLower(first.ID) + "/"}: first.ID,
		{Time: second.Until}:                  second.ID,
		{Time: first.Until.Add(time.Minute)}:  first.ID,
		{Time: second.Until.Add(-1)}:          "in a gap",
		{Time: time.Now()}:                    "none follows",
		{Time: first.Until.Add(-1)}:           "nothing is kept",
	} {
		if m, err := l.find(p); !strings.Contains(fmt.Sprint(m.id, err), want) {
			t.Errorf("%+v: %q, %v; want %s", p, m.id, err, want)
		}
	}
}

func TestSchedules(t *testing.T) {
	t.Parallel()
	last := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	for text, hours := range map[string]float64{
		"0 13 * * 7": 1, "0 13 * * 5-7": 1, "0 13 * * fri-sun": 1, "0 13 * * 2-7/2": 49, "0 13 * * 3,7": 1, "0 13 * * 8": 0,
		"0 12 L * *": 720, "0 12 * * Tuesday#1": 48,
		" 6H ": 6, "30 2 * * *": 14.5, "@daily": 12, "0 0 * * TUE": 36, "": 0, "0s": 0, "-1h": 0, "1d": 0, "0 0 30 2 *": 0,
	} {
		if next, err := ParseSchedule(text); (err == nil) != (hours > 0) || err == nil && next(last).Sub(last).Hours() != hours {
			t.Errorf("%q: %v, want %v hours", text, err, hours)
		}
	}
}

func TestKeyFiles(t *testing.T) {
	t.Parallel()
	first, _ := age.GenerateX25519Identity()
	second, _ := age.GenerateX25519Identity()
	path := filepath.Join(t.TempDir(), "keys")
	must(t, os.WriteFile(path, fmt.Appendf(nil, "\ufeff# new\r\n %s \r\n\r\n%s", first.Recipient(), second), 0o600))
	k, err := readKeys(path)
	must(t, err)
	if k.public != first.Recipient().String() || k.secret[second.Recipient().String()] == nil {
		t.Errorf("read as %v", k)
	}
	for _, text := range []string{"", first.String() + "X", fmt.Sprint(first, "\n", second.Recipient())} {
		if _, err := parseKeys(text); err == nil || strings.Contains(err.Error(), first.String()) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

// No input may make a parser panic, and no accepted manifest may name a file outside its archive.
func FuzzParsers(f *testing.F) {
	name := "20260301T120000.000Z-AAAA/meta-AAAAAAAAAAAA.zst"
	f.Add(fmt.Sprintf(`{"shards":[{"file":{"name":%q}}],"logs":[{"name":%[1]q,"shards":[0]}],"meta":{"name":%[1]q}}`, name))
	f.Add(`{"shards":[{"file":{"name":"../x"}}]}`)
	f.Add("*/5 2 * * mon")
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = parseKeys(text)
		_, _ = ParseSchedule(text)
		c, err := decodeManifest(fmt.Appendf(nil, `{"sha256":"%x","cut":%s}`, sha256.Sum256([]byte(text)), text))
		if err == nil && slices.ContainsFunc(c.Files(), func(f File) bool { return !filepath.IsLocal(f.Name) }) {
			t.Errorf("it names %v", c.Files())
		}
	})
}

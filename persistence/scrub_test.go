package persistence_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"google.golang.org/protobuf/proto"

	"writ/persistence"
)

// answers reads what filled has written, and some things that it has not.
func answers(s *persistence.Store) (list []proto.Message, err error) {
	for i := 0; i < 320 && err == nil; i++ {
		from := ref(fmt.Sprint("from", i%50))
		key, e1 := s.Key(from, "test.Do", fmt.Append(nil, "key", i))
		record, e2 := s.Entity(ref(fmt.Sprint("from", i)))
		lane, e3 := s.Lane(from, ref(fmt.Sprint("to", i)))
		mark, e4 := s.Applied(from, ref("source"))
		if err = errors.Join(e1, e2, e3, e4); err == nil {
			list = append(list, key, record, lane, mark)
		}
	}
	return list, err
}

func TestScrubHurriesWhenTheFileGrows(t *testing.T) {
	t.Parallel()
	s := newDocs(t, config(t), newest)
	const entities = 400
	rewrite := func(n int) {
		for i := range n {
			s.putState(fmt.Sprint(i), 10<<10)
		}
		flush(t, s.Store)
	}
	rewrite(entities)
	pauses := func(meanwhile func()) (n int) {
		if err := s.Scrub(t.Context(), func() error { n++; meanwhile(); return nil }); err != nil {
			t.Fatal(err)
		}
		return n
	}
	if idle, busy := pauses(func() {}), pauses(func() { rewrite(entities / 10) }); idle < 10 || busy < 2 || busy > idle/2 {
		t.Errorf("%d pauses in an idle file, and %d in one that grows by a tenth during each", idle, busy)
	}
}

// A file that is opened without a full check answers correctly or not at all, whichever bit is
// wrong. A scrub finds all that a full check does.
func TestNoAnswerFromDamagedData(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("slow")
	}
	const seed = 5
	cfg := config(t)
	filled(t, cfg)
	cfg.QuickOpen, cfg.OnFailure = 1, nil
	s := open(t, cfg)
	want, err := answers(s)
	if err != nil || s.Verified() {
		t.Fatalf("the file was read in full, or cannot be read: %v", err)
	}
	if err := errors.Join(s.Scrub(t.Context(), noPause), s.Close()); err != nil || !s.Verified() {
		t.Fatalf("a healthy file is not verified: %v", err)
	}
	good, err := os.ReadFile(cfg.Path)
	noError(t, err)
	random, page := rand.New(rand.NewPCG(seed, 0)), *pageSize
	byRead, byScrub := 0, 0
	for range 200 {
		b := bytes.Clone(good)
		at := (2+random.IntN(len(b)/page-2))*page + random.IntN([]int{64, page, page}[random.IntN(3)])
		b[at] ^= 1 << random.IntN(8)
		noError(t, os.WriteFile(cfg.Path, b, 0o600))
		_, fullCheck := persistence.Verify(cfg.Path, cfg)
		s, err := persistence.Open(cfg)
		if err == nil {
			var got []proto.Message
			got, err = answers(s)
			for i := range got {
				if !proto.Equal(got[i], want[i]) {
					t.Fatalf("seed %d, byte %d: got %v, want %v", seed, at, got[i], want[i])
				}
			}
			if err != nil {
				byRead++
			} else if err = s.Scrub(t.Context(), noPause); err != nil {
				byScrub++
			}
			_ = s.Close()
		}
		if _, damage := errors.AsType[*persistence.CorruptionError](err); damage != (fullCheck != nil) {
			t.Errorf("seed %d, byte %d: found %v, a full check finds %v", seed, at, err, fullCheck)
		}
	}
	if byRead == 0 || byScrub == 0 {
		t.Errorf("reads found %d damages, scrubs %d", byRead, byScrub)
	}
}

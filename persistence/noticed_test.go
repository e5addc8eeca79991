package persistence_test

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"writ/base/model"
	"writ/persistence"
	recordv1 "writ/proto/writ/record/v1"
)

// zeroPages zeroes those pages of an open file that hold a text; the first two hold none.
func zeroPages(tb testing.TB, path, text string) {
	tb.Helper()
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	noError(tb, err)
	content, err := os.ReadFile(path)
	page, zeroed := *pageSize, 0
	for at := 2 * page; err == nil && at < len(content); at += page {
		if bytes.Contains(content[at:at+page], []byte(text)) {
			_, err = f.WriteAt(make([]byte, page), int64(at))
			zeroed++
		}
	}
	if err = errors.Join(err, f.Close()); err != nil || zeroed == 0 {
		tb.Fatalf("%d pages zeroed: %v", zeroed, err)
	}
}

// Whoever meets a damaged page, it is the end of the store: else its replica would lead
// on, and refuse for ever what needs the page.
func TestReadThatMeetsDamageGivesTheStoreUp(t *testing.T) {
	t.Parallel()
	cfg := config(t)
	filled(t, cfg)
	for name, read := range map[string]func(*persistence.Store) error{
		"an entity": func(s *persistence.Store) error { _, err := s.Entity(ref("from1")); return err },
		"a key":     func(s *persistence.Store) error { _, err := s.Key(ref("from1"), "test.Do", []byte("key1")); return err },
		"some lanes": func(s *persistence.Store) error {
			_, err := s.LanesOf(persistence.EveryLane, persistence.LaneName{}, 9)
			return err
		},
		"all lanes":     func(s *persistence.Store) error { return s.EachLane(yes) },
		"a recount":     func(s *persistence.Store) error { _, err := s.Audit(t.Context()); return err },
		"the file":      func(s *persistence.Store) error { _, _, err := s.CopyFile(t.Context(), t.TempDir(), nil); return err },
		"oldest row":    func(s *persistence.Store) error { _, err := s.OldestEvent(t.Context(), nil); return err },
		"timers":        func(s *persistence.Store) error { _, err := s.TimerNames(ref("from1"), 9); return err },
		"one lane":      func(s *persistence.Store) error { _, err := s.Lane(ref("from1"), ref("x")); return err },
		"a lane's rows": func(s *persistence.Store) error { _, err := s.Rows(ref("from1"), ref("x"), 1, 9, 0); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, reports := cfg, make(chan error, 9)
			path := t.TempDir() + "/shard"
			copyFile(t, cfg.Path, path)
			cfg.Path, cfg.OnFailure = path, func(err error) { reports <- err }
			s, err := persistence.Open(cfg)
			noError(t, err)
			text := "" // every page
			if name == "the file" {
				text = "account" // one that copying need not look into
			}
			zeroPages(t, path, text)
			for range 2 {
				if err := read(s); err == nil {
					t.Error("it was read")
				}
			}
			select {
			case err := <-reports:
				if damage, ok := errors.AsType[*persistence.CorruptionError](err); !ok || damage.Path != path {
					t.Errorf("reported %v", err)
				}
			default:
				t.Error("nobody was told")
			}
			if len(reports) > 0 {
				t.Errorf("told again: %v", <-reports)
			}
			if _, err := s.Apply(s.Meta().Index+1, 1, encode(t, 0)); !errors.Is(err, persistence.ErrFailed) {
				t.Errorf("an entry was taken: %v", err)
			}
			_ = s.Close()
		})
	}
}

func yes(model.Ref, model.Ref, *recordv1.Lane, uint64) bool { return true }

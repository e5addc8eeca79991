package definitions_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"writ/internal/base/format"
	"writ/internal/kinds/definitions"
	nodev1 "writ/proto/writ/node/v1"
)

func TestOlderFormatTakesNoDefinition(t *testing.T) {
	t.Parallel()
	s := &nodev1.MetaState{ActiveFormat: format.Edge - 1}
	_, err := definitions.Change(s, nil, &nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{"a": "{}"}})
	if err == nil || !strings.Contains(err.Error(), "writ cluster upgrade") || len(s.GetSinks()) > 0 {
		t.Errorf("%v, %v", err, s)
	}
}

func TestSecrets(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		read := definitions.Secrets(dir)
		if _, err := read("key"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a missing secret: %v", err)
		}
		for file, want := range map[string]string{"a b\n": "a b", "\ufeffc\r\n": "c", "\xff\xfed\x00\n\x00": "d", "\n": ""} {
			if err := os.WriteFile(filepath.Join(dir, "key"), []byte(file), 0o600); err != nil {
				t.Fatal(err)
			}
			<-time.After(time.Second)
			if got, err := read("key"); got != want || (err != nil) != (want == "") {
				t.Errorf("%q is read as %q, %v", file, got, err)
			}
		}
		if _, err := definitions.Secrets(filepath.Join(dir, "inner"))("../key"); err == nil || !strings.Contains(err.Error(), "without a directory") {
			t.Errorf("a file outside the directory: %v", err)
		}
	})
}

func TestSizeIsCheckedBeforeDecoding(t *testing.T) {
	t.Parallel()
	undecodable := `{"a": [` + strings.Repeat("0,", 1<<20)
	_, err := definitions.Change(&nodev1.MetaState{ActiveFormat: format.Max}, nil,
		&nodev1.ChangeDefinitionsRequest{Class: nodev1.Definition_SINK, Set: map[string]string{"a": undecodable}})
	if err == nil || !strings.Contains(err.Error(), "the limit is") {
		t.Error(err)
	}
}

func TestLimitOfSinksFollowsTheFormat(t *testing.T) {
	t.Parallel()
	for active, limit := range map[uint32]int{format.ManyApps - 1: 100, format.ManyApps: 2000} {
		s := &nodev1.MetaState{ActiveFormat: active}
		at, over := definitions.CheckCount(s, nodev1.Definition_SINK, limit), definitions.CheckCount(s, nodev1.Definition_SINK, limit+1)
		if at != nil || over == nil || strings.Contains(over.Error(), "writ cluster upgrade") != (active < format.ManyApps) {
			t.Errorf("format %d: %v at the limit, and %v above it", active, at, over)
		}
	}
}

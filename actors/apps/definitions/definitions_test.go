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

	"writ/actors/apps/definitions"
	"writ/base/format"
	nodev1 "writ/proto/writ/node/v1"
)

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

func TestLimitOfSinks(t *testing.T) {
	t.Parallel()
	const limit = 2000
	s := &nodev1.MetaState{}
	if at, over := definitions.CheckCount(s, nodev1.Definition_SINK, limit), definitions.CheckCount(s, nodev1.Definition_SINK, limit+1); at != nil || over == nil {
		t.Errorf("%v at the limit, and %v above it", at, over)
	}
}

// A starting node sees the meta states of old formats, and a new cluster has none.
func TestNewDefinitionNeverGetsOldDefaults(t *testing.T) {
	t.Parallel()
	for active := range format.Max + 1 {
		s := &nodev1.MetaState{ActiveFormat: active, Sources: map[string]*nodev1.Definition{"old": {}}}
		if definitions.Legacy(s, nodev1.Definition_SOURCE, "new") || !definitions.Legacy(s, nodev1.Definition_SOURCE, "old") {
			t.Errorf("in format %d, the wrong source has the old defaults", active)
		}
	}
}

package persistence_test

import (
	"archive/zip"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"testing"

	"writ/persistence"
)

// The archive testdata/frozen.zip holds logs and shard files of the formats 1 to 11, which version 0.13.0 has written
// and judged. It must never change, because nothing can write those files any more.
//
// Each formatN.log has every type of record in that format, and again in format 11. A line holds an entry's term, its
// bytes, the state hash after it, and the checks that have refused its records. A line of files.txt holds a file's
// name, its log, its index, its state hash and the SHA-256 of its Dump.

func frozen(tb testing.TB) fs.FS {
	tb.Helper()
	archive, err := zip.OpenReader("testdata/frozen.zip")
	noError(tb, err)
	tb.Cleanup(func() { _ = archive.Close() })
	return archive
}

func readFrozen(tb testing.TB, name string) []byte {
	tb.Helper()
	content, err := fs.ReadFile(frozen(tb), name)
	noError(tb, err)
	return content
}

// replayFrozen applies the entries of a frozen log that the store lacks, and compares the result of each.
func replayFrozen(t *testing.T, s *persistence.Store, name string) {
	t.Helper()
	lines := strings.Split(strings.TrimSpace(string(readFrozen(t, name))), "\n")
	for index := s.Meta().GetIndex() + 1; index <= uint64(len(lines)); index++ {
		var term uint64
		var entry []byte
		var wantHash, wantRefused string
		_, err := fmt.Sscanf(lines[index-1], "%d %x %s %s", &term, &entry, &wantHash, &wantRefused)
		noError(t, err)
		results, err := s.Apply(index, term, entry)
		noError(t, err)
		var checks []string
		for _, result := range results {
			checks = append(checks, persistence.Refused(result))
		}
		_, hash := s.StateHash()
		if refused := "[" + strings.Join(checks, ",") + "]"; fmt.Sprintf("%x", hash) != wantHash || refused != wantRefused {
			t.Fatalf("%s, entry %d: got the hash %x and the refusals %s, want %s and %s", name, index, hash, refused, wantHash, wantRefused)
		}
		if index%50 == 0 {
			flush(t, s)
		}
	}
}

// A new replica can receive a log of any age from its first entry.
func TestFrozenLogs(t *testing.T) {
	t.Parallel()
	names, err := fs.Glob(frozen(t), "*.log")
	if err != nil || len(names) != 13 {
		t.Fatal(names, err)
	}
	for _, name := range names {
		t.Run(name, func(t *testing.T) { replayFrozen(t, create(t, config(t)), name) })
	}
}

// frozenFile is a line of files.txt.
type frozenFile struct {
	name, log  string
	index      uint64
	hash, dump string
}

func frozenFiles(t *testing.T) map[string]frozenFile {
	t.Helper()
	if binary.NativeEndian.Uint16([]byte{1, 0}) != 1 {
		t.Skip("the file was written by a little-endian machine")
	}
	files := map[string]frozenFile{}
	for line := range strings.Lines(string(readFrozen(t, "files.txt"))) {
		var f frozenFile
		_, err := fmt.Sscan(line, &f.name, &f.log, &f.index, &f.hash, &f.dump)
		noError(t, err)
		files[f.name] = f
	}
	return files
}

// place copies the file to a new store's path.
func (f frozenFile) place(t *testing.T) persistence.Config {
	t.Helper()
	cfg := config(t)
	noError(t, os.WriteFile(cfg.Path, readFrozen(t, f.name), 0o600))
	return cfg
}

// compare fails the test unless the store holds what the file did.
func (f frozenFile) compare(t *testing.T, s *persistence.Store) {
	t.Helper()
	index, hash := s.StateHash()
	if dump := sha256.Sum256([]byte(s.Dump())); index != f.index || fmt.Sprintf("%x", hash) != f.hash || fmt.Sprintf("%x", dump) != f.dump {
		t.Fatalf("%s has the hash %x at index %d, and the content %x; want %+v", f.name, hash, index, dump, f)
	}
}

// The files include savepoints, chunks, garbage, unswept key generations, empty files, a sealed parent, and files whose
// layout is older than their format.
func TestFrozenFiles(t *testing.T) {
	t.Parallel()
	for name, f := range frozenFiles(t) {
		t.Run(name, func(t *testing.T) {
			cfg := f.place(t)
			s := open(t, cfg)
			f.compare(t, s)
			audit(t, s)
			replayFrozen(t, s, f.log)
			noError(t, s.Close())
			audit(t, open(t, cfg))
		})
	}
}

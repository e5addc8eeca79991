package style

import (
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"writ/base/format"
)

// Only the code that reads old data knows the formats below format.Oldest, or their layouts.
func TestOldFormatsStayInTheirFiles(t *testing.T) {
	importers := map[string][]string{
		"writ/base/format/former": {
			"persistence/internal/machine/former.go", // replays old log entries
			"persistence/internal/codec/legacy.go",   // an old header has fewer hashes
			"persistence/internal/filecopy/split.go", // divides a shard that an old version has sealed
			"actors/sink/legacy.go",                  // a stored definition keeps its defaults
			"actors/apps/definitions/legacy.go",      // the same
			"internal/services/backup/restore/",      // restores old backups
		},
		"writ/persistence/internal/oldlayout": {"persistence/internal/shardfile/"},
	}
	root, found := filepath.Join("..", ".."), 0
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && path != "." && (strings.HasPrefix(entry.Name(), ".") || entry.Name() == "node_modules" || entry.Name() == "testdata"):
			return fs.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, path), nil, parser.ImportsOnly)
		if err != nil {
			return err
		}
		for _, spec := range file.Imports {
			allowed, limited := importers[strings.Trim(spec.Path.Value, `"`)]
			if !limited {
				continue
			}
			found++
			if !slices.ContainsFunc(allowed, func(prefix string) bool { return strings.HasPrefix(path, prefix) }) {
				t.Errorf("%s imports %s: no node writes those formats", path, spec.Path.Value)
			}
		}
		return nil
	})
	if err != nil || found == 0 {
		t.Fatalf("%d imports were found: %v", found, err)
	}
}

// A feature that every cluster has needs no gate.
func TestNoGateIsAlwaysOpen(t *testing.T) {
	source, err := os.ReadFile("../../base/format/format.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, constant := range regexp.MustCompile(`(?m)^\t([A-Z]\w+) +uint32 = (\d+)$`).FindAllStringSubmatch(string(source), -1) {
		n, _ := strconv.ParseUint(constant[2], 10, 32) // the pattern matches only digits
		if name := constant[1]; uint32(n) <= format.Oldest && name != "Base" && name != "Oldest" {
			t.Errorf("format.%s is not above format.Oldest: delete it, and move what old data needs of it to package former", name)
		}
	}
}

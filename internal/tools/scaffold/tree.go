package scaffold

import (
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// tree holds the contents of files by their relative paths.
type tree map[string]string

// add adds the files under the directory "from" to the directory "to", without Python's caches. It uses fill to
// replace the placeholders in their text.
func (t tree) add(files fs.FS, from, to string, fill *strings.Replacer) error {
	return fs.WalkDir(files, from, func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || path.Ext(name) == ".pyc" {
			return err
		}
		text, err := fs.ReadFile(files, name)
		t[path.Join(to, strings.TrimPrefix(name, from+"/"))] = fill.Replace(string(text))
		return err
	})
}

func (t tree) names() []string { return slices.Sorted(maps.Keys(t)) }

func (t tree) write(dir string) error {
	for _, name := range t.names() {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, []byte(t[name]), 0o644); err != nil {
			return err
		}
	}
	return nil
}

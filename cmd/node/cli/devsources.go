package cli

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// devSources detects changes to the source files of a project.
type devSources struct {
	root    string
	dataDir string // is left out
	hashes  map[fileVersion][sha256.Size]byte
}

// fileVersion identifies a file's content without reading it.
type fileVersion struct {
	path           string
	size, modified int64
}

// fingerprint returns the path and the hash of each source file. The caller compares two results to detect a
// change. Times would not do, because the worker's command may rebuild its files.
func (s *devSources) fingerprint() string {
	var text strings.Builder
	known := s.hashes
	s.hashes = map[fileVersion][sha256.Size]byte{}
	for _, file := range s.files() {
		hash, ok := known[file]
		if !ok {
			content, _ := os.ReadFile(file.path) // an unreadable file counts as empty
			hash = sha256.Sum256(content)
		}
		s.hashes[file] = hash
		fmt.Fprintf(&text, "%s %x\n", file.path, hash)
	}
	return text.String()
}

// files lists the source files. It follows symbolic links, except to the directories above the project, and ignores
// errors, because files come and go meanwhile.
func (s *devSources) files() (files []fileVersion) {
	root := realPath(s.root)
	visited := map[string]bool{}
	for dir := root; !visited[dir]; dir = filepath.Dir(dir) {
		visited[dir] = true
	}
	visited[realPath(s.dataDir)] = true
	for queue := []string{root}; len(queue) > 0; queue = queue[1:] {
		entries, _ := os.ReadDir(queue[0])
		for _, e := range entries {
			path := filepath.Join(queue[0], e.Name())
			if e.Type() == fs.ModeSymlink {
				path = realPath(path)
			} else if !e.IsDir() && !isSourceFile(e.Name()) {
				continue
			}
			switch info, err := os.Stat(path); {
			case err != nil:
			case info.IsDir() && isSourceDir(e.Name()) && !visited[path]:
				visited[path] = true
				queue = append(queue, path)
			case info.Mode().IsRegular() && isSourceFile(e.Name()):
				files = append(files, fileVersion{path, info.Size(), info.ModTime().UnixNano()})
			}
		}
	}
	return files
}

func isSourceFile(name string) bool {
	return slices.Contains([]string{".py", ".ts", ".mts", ".js", ".mjs", ".cjs", ".go"}, filepath.Ext(name))
}

func isSourceDir(name string) bool { return name[0] != '.' && name != "node_modules" && name != "venv" }

// realPath returns an absolute path without symbolic links, or "" if the file does not exist.
func realPath(path string) string {
	path, _ = filepath.Abs(path)
	path, _ = filepath.EvalSymlinks(path)
	return path
}

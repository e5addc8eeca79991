package scaffold

import (
	_ "embed" // for AGENTS.md
	"errors"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"

	"writ/base/system"
)

const (
	manualDir  = ".writ/manual"
	agentsFile = "AGENTS.md"
)

// Manual holds the pages that are built into the binary, or is nil.
var Manual fs.FS //nolint:gochecknoglobals // Set by main, since package docs is not part of a project's copy of Writ.

//go:embed _agents/AGENTS.md
var agentsTemplate string

// agentsText returns the instructions for coding agents in a project.
func agentsText(language string) string {
	library := libraries()[language]
	return strings.NewReplacer("TEST_COMMAND", library.test, "LIBRARY_DIR", library.dir, "LANGUAGE", language).Replace(agentsTemplate)
}

// manualOf returns the manual for a project: that of Writ's source, or else the built-in one. The source may be nil.
func manualOf(source fs.FS) (tree, error) {
	if source != nil {
		if _, err := fs.Stat(source, "docs/README.md"); err == nil {
			return readManual(source, "docs")
		}
	}
	if Manual == nil {
		return tree{}, nil
	}
	return readManual(Manual, ".")
}

func readManual(files fs.FS, dir string) (tree, error) {
	pages := tree{}
	err := fs.WalkDir(files, dir, func(name string, e fs.DirEntry, err error) error {
		page := strings.TrimPrefix(name, dir+"/")
		switch {
		case err != nil:
			return err
		case page == "internals":
			return fs.SkipDir
		case e.IsDir() || path.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(files, name)
		pages[page] = string(text)
		return err
	})
	for page, text := range pages {
		pages[page] = unlink(text, func(target string) bool { return pages[path.Join(path.Dir(page), target)] == "" })
	}
	return pages, err
}

// codeOrLink matches a block of code, a link or an image with its text and file, or inline code. Code is matched so
// that a call such as f[T](x) in it is not taken for a link.
var codeOrLink = regexp.MustCompile("(?s)```.*?```|!?\\[((?:`[^`]*`|[^][`])*)\\]\\(([^)#\\s]*)[^)]*\\)|`[^`]*`")

// unlink replaces each link to a missing file by its text.
func unlink(markdown string, missing func(file string) bool) string {
	return codeOrLink.ReplaceAllStringFunc(markdown, func(found string) string {
		link := codeOrLink.FindStringSubmatch(found)
		text, file := link[1], link[2]
		if file == "" || strings.Contains(file, ":") || !missing(file) {
			return found
		}
		return text
	})
}

// replaceManual makes pages the project's manual, and reports whether that has changed it.
func replaceManual(project string, pages tree) (bool, error) {
	dir, old := filepath.Join(project, manualDir), tree{}
	if err := old.add(os.DirFS(dir), ".", "", strings.NewReplacer()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	if len(pages) == 0 || maps.Equal(old, pages) {
		return false, nil
	}
	if err := system.RemoveAll(dir); err != nil {
		return false, err
	}
	return true, pages.write(dir)
}

// addAgentsFile writes AGENTS.md unless the project has one, and reports whether it did.
func addAgentsFile(project, language string) (bool, error) {
	if _, err := os.Lstat(filepath.Join(project, agentsFile)); !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	return true, tree{agentsFile: agentsText(language)}.write(project)
}

package scaffold

import (
	"errors"
	"io/fs"
	"path"
	"regexp"
	"strings"

	"writ/base/textutil"
)

// copyDir is where a Go project keeps its copy of Writ.
const copyDir = "third_party/writ"

// library describes a project's copy of the library for one language.
type library struct {
	dir         string // in the project
	embedded    string // its directory in sdk.Sources, or "" for Go
	marker      string // a file that the copy has in every release
	versionFile string
	test        string // the command that runs a project's tests
}

// libraries returns the libraries by language.
func libraries() map[string]library {
	return map[string]library{
		"go":         {dir: copyDir, marker: "go.mod", versionFile: "cmd/node/node/config.go", test: "go test ./..."},
		"python":     {dir: "writ", embedded: "python/writ", marker: "_worker.py", versionFile: "_version.py", test: textutil.NativeShell().Python() + " -m unittest"},
		"typescript": {dir: "src/writ", embedded: "typescript/src", marker: "worker.ts", versionFile: "version.ts", test: "npm test"},
	}
}

// TestCommand returns the command that runs the tests of a project in the given language.
func TestCommand(language string) string { return libraries()[language].test }

var versionLine = regexp.MustCompile(`(?i)version_* *= *["'](\d+\.\d+\.\d+[\w.+-]*)["']`)

// version returns the version of a copy. It returns "" for Python and TypeScript before 0.11.0.
func (l library) version(files tree) string {
	if found := versionLine.FindStringSubmatch(files[l.versionFile]); found != nil {
		return found[1]
	}
	return ""
}

// goSources lists the parts of Writ's source tree from which its public packages are built, including the test kits.
const goSources = `LICENSE go.mod go.sum actors base cmd connectors internal persistence proto sharding
	sdk/sdk.go sdk/python/writ sdk/typescript/src test/chaos test/check test/servers examples/shop/kinds`

// goLibrary returns the files of Writ's source that a Go project needs.
func goLibrary(source fs.FS) (tree, error) {
	files := tree{}
	add := func(name string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrNotExist): // other versions have other parts
			return nil
		case err != nil:
			return err
		case e.IsDir() && (e.Name() == "testdata" || e.Name() == "__pycache__"):
			return fs.SkipDir
		case !e.Type().IsRegular() || !isBuildInput(name):
			return nil
		}
		text, err := fs.ReadFile(source, name)
		files[name] = string(text)
		return err
	}
	for part := range strings.FieldsSeq(goSources) {
		if err := fs.WalkDir(source, part, add); err != nil {
			return nil, err
		}
	}
	files["VERSION"] = libraries()["go"].version(files) + "\n"
	return files, nil
}

// isBuildInput reports whether a file in one of the goSources can be part of a binary.
func isBuildInput(name string) bool {
	if strings.HasPrefix("/"+name, ownPackage+"/_") { // the templates are embedded whole
		return true
	}
	if name == "cmd/node/manual.go" || name == "cmd/writ/manual.go" { // the project has the manual in manualDir instead
		return false
	}
	switch path.Ext(name) {
	case ".md", ".test", ".prof":
		return false
	}
	return !strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "/.")
}

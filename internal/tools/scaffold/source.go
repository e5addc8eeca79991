package scaffold

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"runtime/debug"
	"strconv"
	"strings"
)

const ownPackage = "/internal/tools/scaffold"

var (
	moduleLine = regexp.MustCompile(`(?m)^module (\S+)\s*`)
	revision   = regexp.MustCompile(`^\w[\w.+-]*$`)
)

// source is where a project gets Writ from.
type source struct {
	module, version string
	replacement     string // may be empty
	// These fields hold the go.mod (without its module line) and the go.sum of a clone of Writ. With them, a
	// new project builds immediately, using the dependency versions that Writ is tested with.
	requirements, sums string
	// files is the source tree, or nil for a module.
	files fs.FS
	// repository is where Go fetches the replacement, or nil.
	repository *repository
}

// ownCopy is the replacement in a project that has a copy of the source tree.
const ownCopy = `"./` + copyDir + `"`

// ownModule returns the path of Writ's own Go module: "writ", or the path under which it was released.
func ownModule() string { return strings.TrimSuffix(reflect.TypeFor[source]().PkgPath(), ownPackage) }

func findSource(ctx context.Context, location string) (source, error) {
	if location == "" {
		return ownSource()
	}
	if s, ok := sourceIn(os.DirFS(location)); ok {
		dir, err := filepath.Abs(location)
		s.replacement = strconv.Quote(dir)
		return s, err
	}
	if url := gitURL.FindStringSubmatch(location); url != nil {
		return fetch(ctx, url[1], url[2])
	}
	path, version, _ := strings.Cut(strings.TrimPrefix(location, "https://"), "@")
	if !modulePath.MatchString(path) || !revision.MatchString(version) {
		return source{}, fmt.Errorf("--writ %q is not the directory of a clone of Writ, a file:// or git@ URL, or a module with its version, such as example.com/team/writ.git@v0.1.0", location)
	}
	return remote(path, version), nil
}

func remote(path, version string) source {
	s := source{module: ownModule(), version: version, requirements: "go 1.27.0\n"}
	if path != s.module {
		s.version, s.replacement = "v0.0.0", path+" "+version
	}
	return s
}

// ownSource returns where a new project should get Writ from. That is the release from which this binary was
// installed, or else a copy of the clone of Writ that contains the current directory or the binary.
func ownSource() (source, error) {
	if info, ok := debug.ReadBuildInfo(); ok && info.Main.Path == ownModule() && info.Main.Sum != "" {
		return remote(info.Main.Path, info.Main.Version), nil
	}
	// Ignore the errors. A path that cannot be determined is empty, and the loop skips it.
	here, _ := os.Getwd()
	program, _ := os.Executable()
	for _, dir := range []string{here, program} {
		for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
			if s, ok := sourceIn(os.DirFS(dir)); ok {
				return s, nil
			}
		}
	}
	return source{}, errors.New("say where the project gets Writ from: run this in a clone of Writ, or give --writ with a git URL, the DIRECTORY of a clone, or HOST/PATH@VERSION")
}

// sourceIn reads Writ's source. It returns false if the files are something else.
func sourceIn(files fs.FS) (s source, ok bool) {
	_, errOwn := fs.Stat(files, strings.TrimPrefix(ownPackage, "/"))
	mod, errMod := fs.ReadFile(files, "go.mod")
	sums, errSums := fs.ReadFile(files, "go.sum")
	name := moduleLine.FindSubmatch(mod)
	if errors.Join(errOwn, errMod, errSums) != nil || name == nil {
		return source{}, false
	}
	return source{
		module: string(name[1]), version: "v0.0.0", replacement: ownCopy, files: files,
		requirements: moduleLine.ReplaceAllString(string(mod), ""), sums: string(sums),
	}, true
}

func (s source) goMod(module string) string {
	text := fmt.Sprintf("module %s\n\n%s\nrequire %s %s\n\ntool %[3]s/cmd/protogen\n", module, s.requirements, s.module, s.version)
	if s.repository != nil {
		text += "\n// To let Go fetch Writ, run these commands once on each machine, or commit the result of \"go mod vendor\":\n//\t" +
			strings.Join(s.repository.setup(), "\n//\t")
	}
	if s.replacement != "" {
		text += fmt.Sprintf("\nreplace %s => %s\n", s.module, s.replacement)
	}
	return text
}

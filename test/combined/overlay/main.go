// Overlay writes the changed source files with which the combined test is built, and prints the value for
// the -overlay flag of the go command. No other build has these changes.
//
// Usage, in the module's root:
//
//	scripts/with-pinned-go go run ./test/combined/overlay DIRECTORY [OVERLAY]
//
// The changes are added to those of OVERLAY, if it is given.
package main

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
)

// goVersion is the release whose runtime the changes were written for. scripts/with-pinned-go provides it.
//
//go:embed go-version
var goVersion string

// addedFile holds the declarations that the overlay adds to a package.
const addedFile = "combined_overlay.go"

func main() {
	file, err := generate(os.Args[1:])
	if err != nil {
		_, _ = fmt.Fprintln(os.Stderr, "overlay of the combined test:", err)
		os.Exit(1)
	}
	_, _ = fmt.Fprintln(os.Stdout, file)
}

// An overlay holds the changed files, by absolute path.
type overlay struct {
	Replace map[string]string // the go command's format: where to read each changed file
	texts   map[string]string
	err     error
}

func generate(args []string) (string, error) {
	if len(args) == 0 {
		return "", errors.New("give a directory for the files")
	}
	if want := strings.TrimSpace(goVersion); runtime.Version() != want || runtime.GOOS != "linux" {
		return "", fmt.Errorf("it needs %s on Linux, and this is %s on %s: \"scripts/stage/combined\" selects that release of Go", want, runtime.Version(), runtime.GOOS)
	}
	goRoot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		return "", err
	}
	o := &overlay{Replace: map[string]string{}, texts: map[string]string{}}
	if len(args) > 1 {
		text, err := os.ReadFile(args[1])
		o.err = cmp.Or(err, json.Unmarshal(text, o))
	}
	o.changeGo(filepath.Join(strings.TrimSpace(string(goRoot)), "src"))
	o.changeProduct()
	dir := o.abs(args[0])
	o.fail(os.MkdirAll(dir, 0o750))
	for path, text := range o.texts {
		o.Replace[path] = filepath.Join(dir, strings.ReplaceAll(path, "/", "_")+".txt")
		o.fail(os.WriteFile(o.Replace[path], []byte(text), 0o600))
	}
	file := filepath.Join(dir, "combined.json")
	text, err := json.Marshal(o)
	return file, errors.Join(o.err, err, os.WriteFile(file, text, 0o600))
}

func (o *overlay) fail(err error) { o.err = errors.Join(o.err, err) }

func (o *overlay) abs(path string) string {
	path, err := filepath.Abs(path)
	o.fail(err)
	return path
}

func (o *overlay) read(path string) string {
	if text, ok := o.texts[path]; ok {
		return text
	}
	text, err := os.ReadFile(cmp.Or(o.Replace[path], path))
	o.fail(err)
	return string(text)
}

// replace replaces the only match of a regular expression in a file. The changes add no lines, so stack
// traces keep their line numbers.
func (o *overlay) replace(path, pattern, with string) {
	path = o.abs(path)
	text, re := o.read(path), regexp.MustCompile("(?m)"+pattern)
	if n := len(re.FindAllString(text, -1)); n != 1 {
		o.fail(fmt.Errorf("%s has %d matches of %q: adapt test/combined/overlay", path, n, pattern))
	}
	o.texts[path] = re.ReplaceAllString(text, with)
}

// prepend inserts statements at the beginning of a function.
func (o *overlay) prepend(path, function, statements string) {
	o.replace(path, `^func `+regexp.QuoteMeta(function)+`\(.*\{$`, "$0 "+statements+";")
}

// declare adds declarations to the package in a directory.
func (o *overlay) declare(dir, declarations string) {
	path := o.abs(filepath.Join(dir, addedFile))
	o.texts[path] = cmp.Or(o.texts[path], "package "+filepath.Base(dir)+"\nimport _ \"unsafe\"\n") + declarations + "\n"
}

package keys

import (
	"bytes"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"writ/base/textutil"
)

// settle is how long the content of a modified file must stay the same before it is loaded, so that a
// half-written file is not used.
const settle = 50 * time.Millisecond

// files is a group of files that are loaded together or not at all.
type files struct {
	what  string
	paths []string
	use   func(contents [][]byte) error
	// checkNamed, if set, returns an error if the contents in use name another file that cannot be used.
	checkNamed func() error

	used    [][]byte
	problem error // the error of the last check
}

// look loads the files if they have changed. It also retries unchanged files that failed to load before,
// because a certificate's validity period may have begun since.
func (f *files) look() (changed bool, err error) {
	contents, err := f.read()
	if err == nil && slices.EqualFunc(contents, f.used, bytes.Equal) {
		if f.problem == nil {
			return false, nil
		}
		return false, f.flaw()
	}
	for moving := f.used != nil; moving; {
		<-time.After(settle)
		before := contents
		contents, err = f.read()
		moving = !slices.EqualFunc(contents, before, bytes.Equal)
	}
	if err == nil {
		err = f.use(contents)
	}
	if err != nil {
		return false, f.describe(err)
	}
	f.used = contents
	return true, f.flaw()
}

// flaw returns what is wrong with the contents that are in use.
func (f *files) flaw() error {
	if f.checkNamed == nil {
		return nil
	}
	return f.describe(f.checkNamed())
}

func (f *files) describe(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s %s: %w", f.what, strings.Join(f.paths, ", "), err)
}

func (f *files) read() (contents [][]byte, err error) {
	for i, path := range f.paths {
		// Reuse the earlier content of a pipe, as in --tokens <(…). A pipe can be read only once, and a
		// second read may hang.
		if info, err := os.Stat(path); err == nil && info.Mode()&os.ModeNamedPipe != 0 && f.used != nil {
			contents = append(contents, f.used[i])
			continue
		}
		content, err := textutil.ReadFile(path)
		if err != nil {
			return nil, err
		}
		contents = append(contents, content)
	}
	return contents, nil
}

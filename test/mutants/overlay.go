package mutants

import (
	"encoding/json"
	"errors"
	"fmt"
	"go/scanner"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Variable is the environment variable that names the enabled mutant.
const Variable = "WRIT_MUTANT"

// Overlay applies all mutants to copies of the files of the module at root. It writes the copies to
// dir, and returns the file to pass to the -overlay flag of the go command. It fails if a mutant no
// longer applies.
func Overlay(all []Mutant, root, dir string) (string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return "", err
	}
	sources := map[string]*source{}
	var errs []error
	for _, m := range all {
		for _, h := range m.hunks {
			path := filepath.Join(root, h.file)
			if sources[path] == nil {
				text, err := os.ReadFile(path)
				if err != nil {
					errs = append(errs, fmt.Errorf("mutant %s: %w", m.Name, err))
					continue
				}
				sources[path] = newSource(text)
			}
			if err := sources[path].apply(m.Name, h); err != nil {
				errs = append(errs, fmt.Errorf("mutant %s does not apply to %s: %w", m.Name, h.file, err))
			}
		}
	}
	overlay := struct{ Replace map[string]string }{map[string]string{}}
	for path, s := range sources {
		overlay.Replace[path] = filepath.Join(dir, fmt.Sprintf("%d-%s", len(overlay.Replace), filepath.Base(path)))
		errs = append(errs, os.WriteFile(overlay.Replace[path], []byte(s.String()), 0o600))
	}
	file := filepath.Join(dir, "overlay.json")
	text, err := json.Marshal(overlay)
	return file, errors.Join(append(errs, err, os.WriteFile(file, text, 0o600))...)
}

// A source is a Go file that mutants are being applied to.
type source struct {
	text    string
	code    []codeLine
	removed map[int]string   // by line index: the mutant that removes the line
	added   map[int][]string // by line index: the lines to insert after it
	imports []string
}

// A codeLine is a line that is neither blank nor only a comment.
type codeLine struct {
	index int
	text  string // normalized
}

func newSource(text []byte) *source {
	s := &source{text: string(text), removed: map[int]string{}, added: map[int][]string{}}
	for i, line := range strings.Split(withoutComments(text), "\n") {
		if line = normalize(line); line != "" {
			s.code = append(s.code, codeLine{i, line})
		}
	}
	return s
}

// withoutComments replaces each line comment with spaces.
func withoutComments(text []byte) string {
	var s scanner.Scanner
	file := token.NewFileSet().AddFile("", -1, len(text))
	s.Init(file, text, nil, scanner.ScanComments)
	out := slices.Clone(text)
	for pos, tok, literal := s.Scan(); tok != token.EOF; pos, tok, literal = s.Scan() {
		if tok == token.COMMENT && strings.HasPrefix(literal, "//") {
			copy(out[file.Offset(pos):], strings.Repeat(" ", len(literal)))
		}
	}
	return string(out)
}

func normalize(line string) string { return strings.Join(strings.Fields(line), " ") }

// find returns the only run of code lines that equals the hunk's context and removed lines.
func (s *source) find(h hunk) ([]codeLine, error) {
	var want []string
	for _, line := range h.lines {
		if line[0] != '+' {
			want = append(want, normalize(withoutComments([]byte(line[1:]))))
		}
	}
	if len(want) == 0 {
		return nil, errors.New("the hunk has no context")
	}
	var found [][]codeLine
	for i := 0; i+len(want) <= len(s.code); i++ {
		run := s.code[i : i+len(want)]
		if slices.EqualFunc(run, want, func(l codeLine, text string) bool { return l.text == text }) {
			found = append(found, run)
		}
	}
	if len(found) != 1 {
		return nil, fmt.Errorf("the lines from %q on occur %d times", want[0], len(found))
	}
	return found[0], nil
}

func (s *source) apply(name string, h hunk) error {
	run, err := s.find(h)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(h.lines, func(l string) bool { return l[0] == '+' && strings.Contains(l, "MUTANT") }) {
		return errors.New("no added line depends on MUTANT")
	}
	enabled := fmt.Sprintf("(mutantos.Getenv(%q) == %q)", Variable, name)
	at := run[0].index - 1
	for _, line := range h.lines {
		if line[0] == '+' {
			s.added[at] = append(s.added[at], strings.ReplaceAll(line[1:], "MUTANT", enabled))
			continue
		}
		at, run = run[0].index, run[1:]
		if line[0] == '-' {
			if other := s.removed[at]; other != "" {
				return fmt.Errorf("mutant %s changes line %d too", other, at+1)
			}
			s.removed[at] = name
		}
	}
	for _, path := range h.imports {
		if !strings.Contains(s.text, "\t"+path+"\n") && !slices.Contains(s.imports, path) {
			s.imports = append(s.imports, path)
		}
	}
	return nil
}

// String returns the file with all mutants applied. Line directives keep the original line numbers.
func (s *source) String() string {
	var b strings.Builder
	for i, line := range strings.Split(s.text, "\n") {
		switch {
		case len(s.code) > 0 && i == s.code[0].index: // the package clause
			imports := strings.Join(append([]string{`mutantos "os"`}, s.imports...), "; ")
			fmt.Fprintf(&b, "%s; import (%s)", s.code[0].text, imports)
		case s.removed[i] == "":
			b.WriteString(line)
		}
		b.WriteByte('\n')
		if len(s.added[i]) > 0 {
			fmt.Fprintf(&b, "%s\n//line :%d:1\n", strings.Join(s.added[i], "\n"), i+2)
		}
	}
	return b.String()
}

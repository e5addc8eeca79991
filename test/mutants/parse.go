package mutants

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// A Mutant disables one safeguard.
type Mutant struct {
	Name   string
	Checks []Check
	Seeds  int // the number of seeds among which the simulation finds the bug, or 0
	// CombinedSeeds is the number of seeds among which the combined test finds the bug, or 0.
	CombinedSeeds int
	hunks         []hunk
}

// A Check names the tests that must fail while a mutant is enabled, and how they must fail.
type Check struct {
	Package string // a directory, relative to the module's root
	Tests   string // a pattern for -run
	Failure *regexp.Regexp
	Long    bool // it needs a real server or much time
}

// A hunk changes one place in a file.
type hunk struct {
	file    string
	imports []string // quoted paths
	lines   []string // each starts with ' ', '-' or '+'
}

// Load reads all mutants in a directory.
func Load(dir string) ([]Mutant, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.mutant"))
	if err != nil {
		return nil, err
	}
	var all []Mutant
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		m, err := parse(strings.TrimSuffix(filepath.Base(file), ".mutant"), string(text))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		all = append(all, m)
	}
	return all, nil
}

func parse(name, text string) (Mutant, error) {
	m := Mutant{Name: name}
	for i, line := range strings.Split(text, "\n") {
		if err := m.parseLine(strings.TrimRight(line, " \t\r")); err != nil {
			return m, fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	for _, c := range m.Checks {
		if c.Failure == nil {
			return m, fmt.Errorf(`%s needs a line "failure:" with the expected message`, c.Tests)
		}
	}
	switch {
	case len(m.Checks) == 0 && m.CombinedSeeds == 0:
		return m, errors.New(`a line "test: PACKAGE PATTERN" is missing`)
	case len(m.hunks) == 0:
		return m, errors.New(`a hunk "@@ FILE" is missing`)
	}
	return m, nil
}

func (m *Mutant) parseLine(line string) error {
	switch {
	case line == "" || line[0] == '#':
	case strings.HasPrefix(line, "@@ "):
		m.hunks = append(m.hunks, hunk{file: line[len("@@ "):]})
	case len(m.hunks) == 0:
		return m.parseHeader(line)
	case strings.HasPrefix(line, "import "):
		h := &m.hunks[len(m.hunks)-1]
		h.imports = append(h.imports, line[len("import "):])
	case strings.ContainsRune(" -+", rune(line[0])):
		h := &m.hunks[len(m.hunks)-1]
		h.lines = append(h.lines, line)
	default:
		return errors.New(`a line of a hunk must start with " ", "-" or "+"`)
	}
	return nil
}

func (m *Mutant) parseHeader(line string) (err error) {
	switch key, value, _ := strings.Cut(line, ": "); key {
	case "test", "long test":
		dir, tests, ok := strings.Cut(value, " ")
		if !ok {
			return errors.New("a test needs a package and a pattern")
		}
		m.Checks = append(m.Checks, Check{Package: dir, Tests: tests, Long: key == "long test"})
	case "failure":
		if len(m.Checks) == 0 {
			return errors.New("a failure must follow its test")
		}
		m.Checks[len(m.Checks)-1].Failure, err = regexp.Compile(value)
	case "simulation":
		m.Seeds, err = strconv.Atoi(value)
	case "combined":
		m.CombinedSeeds, err = strconv.Atoi(value)
	default:
		return fmt.Errorf("unknown header %q", key)
	}
	return err
}

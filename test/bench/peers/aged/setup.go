package aged

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The systems that can be measured.
const (
	thisVersion = "writ"
	lastRelease = "release"
	postgreSQL  = "postgres"
)

// setup is a system with its stored data.
type setup struct {
	system string
	nodes  int
	orders int
	sagas  int // finished ones
}

func parseSetups(list string) (setups []setup, _ error) {
	const number = `(\d{1,9}[kM]?)`
	form := regexp.MustCompile(`^(writ|release|postgres)/([13])/` + number + `(?:\+` + number + `)?$`)
	for text := range strings.SplitSeq(list, ",") {
		parts := form.FindStringSubmatch(text)
		if parts == nil {
			return nil, fmt.Errorf("the setup %q must look like writ/1/2M, release/3/500k+20k or postgres/1/0", text)
		}
		s := setup{system: parts[1], nodes: parseCount(parts[2]), orders: parseCount(parts[3]), sagas: parseCount(parts[4])}
		if s.system == postgreSQL && (s.nodes > 1 || s.sagas > 0) {
			return nil, fmt.Errorf("the setup %q: PostgreSQL runs on one node, and without sagas", text)
		}
		if !slices.Contains(setups, s) {
			setups = append(setups, s)
		}
	}
	return setups, nil
}

// parseCount reads digits with an optional k or M. The empty string is 0.
func parseCount(text string) int {
	n, _ := strconv.Atoi(strings.NewReplacer("k", "000", "M", "000000").Replace(text))
	return n
}

func formatCount(n int) string {
	switch {
	case n > 0 && n%1e6 == 0:
		return fmt.Sprint(n/1e6, "M")
	case n > 0 && n%1e3 == 0:
		return fmt.Sprint(n/1e3, "k")
	}
	return strconv.Itoa(n)
}

func (s setup) String() string {
	text := fmt.Sprintf("%s/%d/%s", s.system, s.nodes, formatCount(s.orders))
	if s.sagas > 0 {
		text += "+" + formatCount(s.sagas)
	}
	return text
}

// on returns the same data on another system.
func (s setup) on(system string) setup {
	s.system = system
	return s
}

// with returns the same system with so many orders, and no sagas.
func (s setup) with(orders int) setup {
	return setup{system: s.system, nodes: s.nodes, orders: orders}
}

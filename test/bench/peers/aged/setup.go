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

// shape says what a stored order comes with.
type shape string

const (
	plain shape = ""
	shop  shape = "shop"  // an event to its customer, and a timer for the same midnight as all others
	sagas shape = "sagas" // the finished saga that has made it
	carts shape = "carts" // a journal with a retention, and an expiry
	// inWorker runs the order saga and its sink functions in a worker.
	inWorker shape = "worker"
)

// setup is a system with its stored data.
type setup struct {
	system string
	nodes  int
	orders int
	shape  shape
	sagas  int // finished ones
	shards int // a fixed number, or 0 for the default and automatic splits
}

func parseSetups(list string) (setups []setup, _ error) {
	const number = `(\d{1,9}[kM]?)`
	form := regexp.MustCompile(`^(writ|release|postgres)/([13])/` + number + `(?:\+` + number + `)?(?:/(shop|sagas|carts|worker))?(?:@(\d{1,4}))?$`)
	for text := range strings.SplitSeq(list, ",") {
		parts := form.FindStringSubmatch(text)
		if parts == nil {
			return nil, fmt.Errorf("the setup %q must look like writ/1/2M, writ/1/1M/shop, writ/1/50k@128, release/3/500k+20k or postgres/1/0", text)
		}
		s := setup{system: parts[1], nodes: parseCount(parts[2]), orders: parseCount(parts[3]), sagas: parseCount(parts[4]), shape: shape(parts[5])}
		s.shards = parseCount(parts[6])
		if s.system == postgreSQL && (s.nodes > 1 || s.shards > 0 || s.sagas > 0 || s.shape != plain) {
			return nil, fmt.Errorf("the setup %q: PostgreSQL runs on one node, and without shards, sagas or a shape", text)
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
	if s.shape != plain {
		text += "/" + string(s.shape)
	}
	if s.shards > 0 {
		text += "@" + strconv.Itoa(s.shards)
	}
	return text
}

// onLastRelease returns the same data on the last release.
func (s setup) onLastRelease() setup {
	s.system = lastRelease
	return s
}

// with returns the same system and shape with so many orders, and no sagas.
func (s setup) with(orders int) setup {
	return setup{system: s.system, nodes: s.nodes, orders: orders, shape: s.shape, shards: s.shards}
}

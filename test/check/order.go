package check

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// Heard is a sequence of numbers in the order in which a consumer received them. Consecutive numbers are
// written as ranges, such as "1-57 59 58 60-71", so a correct sequence stays short.
type Heard string

// Add appends a number.
func (h Heard) Add(n int64) Heard {
	runs, last := "", string(h)
	if at := strings.LastIndexByte(last, ' '); at >= 0 {
		runs, last = last[:at+1], last[at+1:]
	}
	first, end, longer := strings.Cut(last, "-")
	if !longer {
		end = first
	}
	if before, err := strconv.ParseInt(end, 10, 64); err == nil && before+1 == n {
		return Heard(fmt.Sprintf("%s%s-%d", runs, first, n))
	}
	return Heard(strings.TrimPrefix(fmt.Sprintf("%s %d", h, n), " "))
}

// Whole returns the sequence 1 to n, which is empty if n is 0.
func Whole(n int64) Heard {
	switch n {
	case 0:
		return ""
	case 1:
		return "1"
	}
	return Heard(fmt.Sprintf("1-%d", n))
}

// Lane identifies the events from one source to one destination.
type Lane struct{ Source, Destination string }

// Order checks that each destination received the numbers 1 to n once and in order. told has n for each lane,
// and heard has the numbers that arrived.
func Order(told map[Lane]int64, heard map[Lane]Heard) error {
	var f findings
	lanes := map[Lane]int64{}
	maps.Copy(lanes, told)
	for lane := range heard {
		lanes[lane] = told[lane]
	}
	byName := func(a, b Lane) int {
		return strings.Compare(a.Source+" "+a.Destination, b.Source+" "+b.Destination)
	}
	for _, lane := range slices.SortedFunc(maps.Keys(lanes), byName) {
		if want := Whole(lanes[lane]); heard[lane] != want {
			f.add("%s has told %s %q, heard was %q", lane.Source, lane.Destination, want, heard[lane])
		}
	}
	return f.err()
}

// Prefix returns n if the sequence is 1 to n, and -1 otherwise.
func (h Heard) Prefix() int64 {
	n, _ := strconv.ParseInt(string(h[strings.LastIndexByte(string(h), '-')+1:]), 10, 64)
	if h != Whole(n) {
		return -1
	}
	return n
}

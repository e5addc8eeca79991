package aged

import (
	"fmt"
	"strings"

	"writ/test/bench/peers/barplot"
)

// plot draws the loads whose rate is not fixed.
func (r results) plot(o options) error {
	return barplot.Write(o.plot, o.describeMachine(), []barplot.Section{
		{Title: "New orders", Lines: r.lines(o, caseNew)},
		{Title: "Updates of random orders", Lines: r.lines(o, caseUpdate)},
		{Title: "Reads of random orders", Lines: r.lines(o, caseRead)},
		{Title: "Order saga", Lines: r.lines(o, caseSaga)},
	})
}

func (r results) lines(o options, name string) (lines []barplot.Line) {
	for _, s := range o.setups {
		if len(r[cell{s, name}]) > 0 {
			lines = append(lines, barplot.Line{Label: s.label(), PerSecond: r.median(s, name, perSecond), P50: r.median(s, name, p50)})
		}
	}
	return lines
}

// label describes a setup in words.
func (s setup) label() string {
	text := map[string]string{thisVersion: "Writ", lastRelease: "Last release", postgreSQL: "PostgreSQL"}[s.system]
	if s.nodes > 1 {
		text += ", three nodes"
	}
	if s.orders == 0 {
		return text + ", empty"
	}
	return fmt.Sprintf("%s, %s orders", text, strings.NewReplacer("k", ",000", "M", " million").Replace(formatCount(s.orders)))
}

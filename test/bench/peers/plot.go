package main

import (
	"strings"

	"writ/test/bench/peers/barplot"
)

// plot draws the medians.
func (r results) plot(path, caption string) error {
	return barplot.Write(path, caption, []barplot.Section{
		{Title: "Commands, 64 clients", Lines: r.lines(comparison(), "")},
		{Title: "Order saga, 64 clients", Lines: r.lines(orderRows(), ofClients)},
		{Title: "Order saga, one client", Lines: r.lines(orderRows(), ofOneClient)},
	})
}

// lines leaves out the rows that have no figures.
func (r results) lines(rows []row, suffix string) (lines []barplot.Line) {
	for _, row := range rows {
		name := row.name + suffix
		if len(r[name]) == 0 {
			continue
		}
		label := strings.TrimPrefix(row.name, ordersOn)
		label = strings.ToUpper(label[:1]) + label[1:]
		lines = append(lines, barplot.Line{Label: label, PerSecond: r.median(name, perSecond), P50: r.median(name, p50)})
	}
	return lines
}

package main

import (
	"errors"
	"fmt"
	"html"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
)

// The geometry of the plot, in pixels. Its width and colors are those of the plots of test/soak.
const (
	plotWidth, margin     = 840, 16
	labelWidth            = 270
	panelWidth, barLength = 280, 215
	lineHeight, barHeight = 20, 14

	writColor, peerColor = "#0072b2", "#999"
)

// section is one load in the plot. It has a line for each system, with bars for throughput and median latency.
type section struct {
	title  string
	rows   []row
	suffix string
}

// plot writes an SVG image of the medians. It leaves out the rows that have no figures. The background is opaque, so
// that the image is also readable on a dark page.
func (r results) plot(path, caption string) error {
	var b strings.Builder
	y := margin
	for _, s := range []section{
		{"Commands, 64 clients", comparison(), ""},
		{"Order saga, 64 clients", orderRows(), ofClients},
		{"Order saga, one client", orderRows(), ofOneClient},
	} {
		s.rows = slices.DeleteFunc(s.rows, func(row row) bool { return len(r[row.name+s.suffix]) == 0 })
		if len(s.rows) > 0 {
			fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n%s</g>\n", margin, y+barHeight, s.draw(r))
			y += (len(s.rows) + 2) * lineHeight
		}
	}
	if b.Len() == 0 {
		return errors.New("nothing to plot: neither commands nor orders were measured")
	}
	image := fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#333">
<rect width="100%%" height="100%%" fill="white"/>
%s<text x="%d" y="%d" fill="#666">%s</text>
</svg>
`, plotWidth, y+lineHeight, b.String(), margin, y+4, html.EscapeString(caption))
	return os.WriteFile(path, []byte(image), 0o644)
}

// draw returns the section's SVG elements. Each panel has a linear scale of its own, which starts at zero.
func (s section) draw(r results) string {
	var b strings.Builder
	fmt.Fprintf(&b, `<text font-weight="bold">%s</text>`+"\n", s.title)
	for i, row := range s.rows {
		label := strings.TrimPrefix(row.name, ordersOn)
		fmt.Fprintf(&b, `<text y="%d">%s</text>`+"\n", (i+1)*lineHeight, html.EscapeString(strings.ToUpper(label[:1])+label[1:]))
	}
	for column, panel := range []struct {
		title  string
		figure int
	}{{"Per second (higher is better)", perSecond}, {"Median latency, ms (lower is better)", p50}} {
		x, highest := labelWidth+column*panelWidth, math.SmallestNonzeroFloat64 // all values may be zero
		for _, row := range s.rows {
			highest = max(highest, r.median(row.name+s.suffix, panel.figure))
		}
		fmt.Fprintf(&b, `<text x="%d" fill="#666">%s</text>`+"\n", x, panel.title)
		for i, row := range s.rows {
			value, color := r.median(row.name+s.suffix, panel.figure), peerColor
			if strings.Contains(row.name, "Writ") {
				color = writColor
			}
			y, length := (i+1)*lineHeight, barLength*value/highest
			fmt.Fprintf(&b, `<path d="M%d %dh%.1f" stroke="%s" stroke-width="%d"/><text x="%.1f" y="%d">%s</text>`+"\n",
				x, y-4, length, color, barHeight, float64(x)+length+6, y, rounded(value))
		}
	}
	return b.String()
}

// rounded formats a value with three significant digits, such as 10,600 or 5.40.
func rounded(value float64) string {
	if value <= 0 {
		return "0"
	}
	exponent := int(math.Floor(math.Log10(value))) - 2
	unit := math.Pow10(exponent)
	value = math.Round(value/unit) * unit
	if value >= 1000 {
		return fmt.Sprintf("%d,%03d", int(value)/1000, int(value)%1000)
	}
	return strconv.FormatFloat(value, 'f', -exponent, 64)
}

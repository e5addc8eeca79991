// Package barplot draws the throughput and latency of several systems as an SVG image.
package barplot

import (
	"errors"
	"fmt"
	"html"
	"math"
	"os"
	"strconv"
	"strings"
)

// The geometry of the plot, in pixels. Its width and colors are those of the plots of test/bench/soak.
const (
	plotWidth, margin     = 840, 16
	labelWidth            = 270
	panelWidth, barLength = 280, 215
	lineHeight, barHeight = 20, 14

	writColor, peerColor = "#0072b2", "#999"
)

// Section is one load in the plot.
type Section struct {
	Title string
	Lines []Line
}

// Line is one system, with bars for its throughput and its median latency in milliseconds.
type Line struct {
	Label          string
	PerSecond, P50 float64
}

// Write saves the image, without the empty sections. The background is opaque, so that the image is also readable on
// a dark page.
func Write(path, caption string, sections []Section) error {
	var b strings.Builder
	y := margin
	for _, s := range sections {
		if len(s.Lines) > 0 {
			fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n%s</g>\n", margin, y+barHeight, s.draw())
			y += (len(s.Lines) + 2) * lineHeight
		}
	}
	if b.Len() == 0 {
		return errors.New("nothing to plot: no load was measured")
	}
	image := fmt.Sprintf(`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#333">
<rect width="100%%" height="100%%" fill="white"/>
%s<text x="%d" y="%d" fill="#666">%s</text>
</svg>
`, plotWidth, y+lineHeight, b.String(), margin, y+4, html.EscapeString(caption))
	return os.WriteFile(path, []byte(image), 0o644)
}

// draw returns the section's SVG elements. Each panel has a linear scale of its own, which starts at zero.
func (s Section) draw() string {
	var b strings.Builder
	fmt.Fprintf(&b, `<text font-weight="bold">%s</text>`+"\n", s.Title)
	for i, line := range s.Lines {
		fmt.Fprintf(&b, `<text y="%d">%s</text>`+"\n", (i+1)*lineHeight, html.EscapeString(line.Label))
	}
	for column, panel := range []struct {
		title string
		value func(Line) float64
	}{
		{"Per second (higher is better)", func(l Line) float64 { return l.PerSecond }},
		{"Median latency, ms (lower is better)", func(l Line) float64 { return l.P50 }},
	} {
		x, highest := labelWidth+column*panelWidth, math.SmallestNonzeroFloat64 // all values may be zero
		for _, line := range s.Lines {
			highest = max(highest, panel.value(line))
		}
		fmt.Fprintf(&b, `<text x="%d" fill="#666">%s</text>`+"\n", x, panel.title)
		for i, line := range s.Lines {
			value, color := panel.value(line), peerColor
			if strings.Contains(line.Label, "Writ") {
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

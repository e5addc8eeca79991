package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"io/fs"
	"log"
	"math"
	"os"
	"path/filepath"
	"strings"
)

func save(dir, row string, t *trace) error {
	text, err := json.Marshal(t)
	return errors.Join(err, os.WriteFile(filepath.Join(dir, row+".json"), text, 0o644))
}

func saved(dir, row string) (*trace, error) {
	text, err := os.ReadFile(filepath.Join(dir, row+".json"))
	if err != nil {
		return nil, err
	}
	t := &trace{}
	return t, json.Unmarshal(text, t)
}

// drawSaved plots the last run of each long row, so that rows can be run one at a time.
func drawSaved(dir string) error {
	var traces []*trace
	for _, row := range []string{"steady", "keys"} {
		switch t, err := saved(dir, row); {
		case err == nil:
			traces = append(traces, t)
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
	}
	if len(traces) == 0 {
		return nil
	}
	return savePlot(dir, "soak.svg", plotTraces(traces))
}

func savePlot(dir, name, image string) error {
	path := filepath.Join(dir, name)
	log.Print("the plot is ", path)
	return os.WriteFile(path, []byte(image), 0o644)
}

type point struct{ x, y float64 }

func ofIntervals(value func(interval) float64) func(*trace) []point {
	return func(t *trace) (points []point) {
		for _, in := range t.Intervals {
			points = append(points, point{in.End / 60, value(in)})
		}
		return points
	}
}

func ofUsage(value func(usage) float64) func(*trace) []point {
	return func(t *trace) (points []point) {
		for _, u := range t.Usage {
			points = append(points, point{u.Seconds / 60, value(u)})
		}
		return points
	}
}

// Geometry of the plot, in pixels.
const (
	panelWidth, panelHeight = 340, 150
	cellWidth, cellHeight   = 420, 220
	left, top               = 60, 60
)

func color(series int) string {
	return []string{"#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00"}[series]
}

// chart is one panel of a plot. It has one line for each of the plot's labels.
type chart struct {
	title, unit string // the unit is that of the x axis
	lines       [][]point
}

// plotTraces draws four panels with one line for each trace.
func plotTraces(traces []*trace) string {
	var labels []string
	for _, t := range traces {
		labels = append(labels, t.Label)
	}
	of := func(title string, points func(*trace) []point) chart {
		c := chart{title: title, unit: " min"}
		for _, t := range traces {
			c.lines = append(c.lines, points(t))
		}
		return c
	}
	return plot(labels,
		of("Commands per second", ofIntervals(func(in interval) float64 { return in.PerSecond })),
		of("p99 latency, ms", ofIntervals(func(in interval) float64 { return in.P99 })),
		of("Anonymous memory, MB", ofUsage(func(u usage) float64 { return u.Anonymous / 1e6 })),
		of("Data directory, MB", ofUsage(func(u usage) float64 { return u.Disk / 1e6 })))
}

// plot returns an SVG image with two charts in each row.
func plot(labels []string, charts ...chart) string {
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#333">`+"\n", 2*cellWidth, (len(charts)+1)/2*cellHeight+top/2)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for i, label := range labels {
		fmt.Fprintf(&b, `<text x="%d" y="20" fill="%s" font-weight="bold">— %s</text>`+"\n", left+i*160, color(i), html.EscapeString(label))
	}
	for i, c := range charts {
		fmt.Fprintf(&b, `<g transform="translate(%d %d)"><text y="-12" font-weight="bold">%s</text>`+"\n", left+i%2*cellWidth, top+i/2*cellHeight, c.title)
		c.draw(&b)
		b.WriteString("</g>\n")
	}
	return b.String() + "</svg>\n"
}

func (c chart) draw(b *strings.Builder) {
	var highest point
	for _, line := range c.lines {
		for _, p := range line {
			highest = point{max(highest.x, p.x), max(highest.y, p.y)}
		}
	}
	xStep, yStep := step(highest.x), step(highest.y)
	ySteps := max(1, math.Ceil(highest.y/yStep))
	x := func(value float64) float64 { return panelWidth * value / max(highest.x, xStep) }
	y := func(value float64) float64 { return panelHeight * (1 - value/(ySteps*yStep)) }
	for i := 0.0; i <= ySteps; i++ {
		fmt.Fprintf(b, `<path d="M0 %.1fh%d" stroke="#ddd"/><text x="-6" y="%.1[1]f" dy="4" text-anchor="end">%.6[3]g</text>`+"\n", y(i*yStep), panelWidth, i*yStep)
	}
	for i := 0.0; i*xStep <= highest.x; i++ {
		fmt.Fprintf(b, `<text x="%.1f" y="%d" text-anchor="middle">%.6g%s</text>`+"\n", x(i*xStep), panelHeight+16, i*xStep, c.unit)
	}
	for i, line := range c.lines {
		fmt.Fprintf(b, `<polyline fill="none" stroke="%s" stroke-width="1.5" points="`, color(i))
		for _, p := range line {
			fmt.Fprintf(b, "%.1f,%.1f ", x(p.x), y(p.y))
		}
		b.WriteString("\"/>\n")
	}
}

// step is the round distance between grid lines that gives at most five of them.
func step(most float64) float64 {
	if most <= 0 {
		return 1
	}
	unit := math.Pow(10, math.Floor(math.Log10(most/5)))
	for _, factor := range []float64{1, 2, 5} {
		if most <= 5*factor*unit {
			return factor * unit
		}
	}
	return 10 * unit
}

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
	path := filepath.Join(dir, "soak.svg")
	log.Print("the plot is ", path)
	return os.WriteFile(path, []byte(plot(traces)), 0o644)
}

type point struct{ minutes, value float64 }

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

func color(series int) string { return []string{"#0072b2", "#d55e00"}[series] }

// plot draws four panels with one line for each trace.
func plot(traces []*trace) string {
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="12" fill="#333">`+"\n", 2*cellWidth, 2*cellHeight+top/2)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for i, t := range traces {
		fmt.Fprintf(&b, `<text x="%d" y="20" fill="%s" font-weight="bold">— %s</text>`+"\n", left+i*160, color(i), html.EscapeString(t.Label))
	}
	for i, p := range []struct {
		title  string
		points func(*trace) []point
	}{
		{"Commands per second", ofIntervals(func(in interval) float64 { return in.PerSecond })},
		{"p99 latency, ms", ofIntervals(func(in interval) float64 { return in.P99 })},
		{"Anonymous memory, MB", ofUsage(func(u usage) float64 { return u.Anonymous / 1e6 })},
		{"Data directory, MB", ofUsage(func(u usage) float64 { return u.Disk / 1e6 })},
	} {
		var lines [][]point
		for _, t := range traces {
			lines = append(lines, p.points(t))
		}
		fmt.Fprintf(&b, `<g transform="translate(%d %d)"><text y="-12" font-weight="bold">%s</text>`+"\n", left+i%2*cellWidth, top+i/2*cellHeight, p.title)
		panel(&b, lines)
		b.WriteString("</g>\n")
	}
	return b.String() + "</svg>\n"
}

func panel(b *strings.Builder, lines [][]point) {
	var most point
	for _, line := range lines {
		for _, p := range line {
			most = point{max(most.minutes, p.minutes), max(most.value, p.value)}
		}
	}
	xStep, yStep := step(most.minutes), step(most.value)
	ySteps := max(1, math.Ceil(most.value/yStep))
	x := func(minutes float64) float64 { return panelWidth * minutes / max(most.minutes, xStep) }
	y := func(value float64) float64 { return panelHeight * (1 - value/(ySteps*yStep)) }
	for i := 0.0; i <= ySteps; i++ {
		fmt.Fprintf(b, `<path d="M0 %.1fh%d" stroke="#ddd"/><text x="-6" y="%.1[1]f" dy="4" text-anchor="end">%.6[3]g</text>`+"\n", y(i*yStep), panelWidth, i*yStep)
	}
	for i := 0.0; i*xStep <= most.minutes; i++ {
		fmt.Fprintf(b, `<text x="%.1f" y="%d" text-anchor="middle">%.6g min</text>`+"\n", x(i*xStep), panelHeight+16, i*xStep)
	}
	for i, line := range lines {
		fmt.Fprintf(b, `<polyline fill="none" stroke="%s" stroke-width="1.5" points="`, color(i))
		for _, p := range line {
			fmt.Fprintf(b, "%.1f,%.1f ", x(p.minutes), y(p.value))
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

package aged

import (
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"

	"writ/test/bench/peers/volume"
)

// figure names a number that a case can measure. It is also the heading of its column.
type figure string

// The work of the volumes is for each call of a load, and in total for an operation. With three nodes, it is their mean.
const (
	seconds        figure = "s"
	calls          figure = "calls"
	perSecond      figure = "per second"
	p50            figure = "p50, ms"
	p99            figure = "p99, ms"
	failed         figure = "failed"
	refused        figure = "refused"
	diskOperations figure = "disk operations"
	diskReads      figure = "of them reads"
	read           figure = "read, kB"
	written        figure = "written, kB"
	mergesDue      figure = "merges due, MB"
	catchUp        figure = "caught up after, s"
	dataSize       figure = "directory, MB"
	shards         figure = "shards"

	controlP50   figure = "control's p50, ms"
	controlP99   figure = "control's p99, ms"
	sleepP99     figure = "sleep's p99, s"
	removed      figure = "removed"
	removalRate  figure = "removed per second"
	goneAfter    figure = "gone at that rate, s"
	readsPerItem figure = "extra reads per item"
	readsPerMark figure = "per mark"
	firstWindow  figure = "per second in the first window"
	cleanupLag   figure = "cleanup's lag, s"
	diskBlamed   figure = "slow nodes listed"

	readPerChanged  figure = "extra bytes read ÷ changed"
	startP99        figure = "p99 of the first 3 s, ms"
	controlStartP99 figure = "the control's, ms"
	readsPerOrder   figure = "all nodes' reads per order"
	readPerOrder    figure = "their kB"
)

func secondDayColumns() []figure {
	return []figure{
		controlP50, controlP99, startP99, controlStartP99, sleepP99, removed, removalRate, goneAfter, readsPerItem, readsPerMark,
		readsPerOrder, readPerOrder, firstWindow, cleanupLag, diskBlamed, readPerChanged,
	}
}

func loadColumns() []figure {
	return []figure{perSecond, p50, p99, failed, refused, diskOperations, diskReads, read, written, mergesDue, catchUp, dataSize, shards}
}

func operationColumns() []figure {
	return []figure{seconds, p50, p99, failed, refused, diskOperations, diskReads, read, written, dataSize}
}

// figures are what one run of a case has measured.
type figures map[figure]float64

func (f figures) addWork(w volume.Work, per float64) {
	f[diskOperations] = (w.Reads + w.Writes) / per
	f[diskReads] = w.Reads / per
	f[read] = w.BytesRead / 1e3 / per
	f[written] = w.BytesWritten / 1e3 / per
}

func (f figures) String() string {
	var parts []string
	for _, name := range slices.Concat([]figure{seconds}, loadColumns(), secondDayColumns()) {
		if value, ok := f[name]; ok {
			parts = append(parts, fmt.Sprintf("%s: %s", name, formatValue(value)))
		}
	}
	return strings.Join(parts, "; ")
}

func formatValue(v float64) string {
	switch {
	case math.IsNaN(v):
		return "–"
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", math.Round(1e3*v)/1e3)
}

// cell is one case on one setup.
type cell struct {
	setup setup
	name  string
}

// results are the runs of each cell.
type results map[cell][]figures

// sorted returns a figure of each run, or a single NaN if it was not measured.
func (r results) sorted(s setup, name string, f figure) []float64 {
	var values []float64
	for _, run := range r[cell{s, name}] {
		if value, ok := run[f]; ok {
			values = append(values, value)
		}
	}
	if len(values) == 0 {
		return []float64{math.NaN()}
	}
	slices.Sort(values)
	return values
}

func (r results) median(s setup, name string, f figure) float64 {
	values := r.sorted(s, name, f)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func (o options) describeMachine() string {
	disk := "the local disk"
	if !o.limits.Local() {
		disk = fmt.Sprintf("a volume with %d operations and %d MiB per second", o.limits.IOPS, o.limits.MiBPerSecond)
	}
	memory := "unlimited memory"
	if o.memoryMB > 0 {
		memory = fmt.Sprintf("%d MiB of memory", o.memoryMB)
	}
	return fmt.Sprintf("All servers and clients share %d cores. Each server has %s, and %s.", runtime.NumCPU(), memory, disk)
}

func (r results) tables(o options) string {
	return fmt.Sprintf("Medians of %d rounds after %s of warm-up. %s\n", o.rounds, o.warmup, o.describeMachine()) +
		r.table(o, "load, with the disk's work for each call", loadColumns(), func(c benchCase) bool { return c.load != nil }) +
		r.table(o, "operation", operationColumns(), func(c benchCase) bool { return c.operation != nil }) +
		r.table(o, "second day", append([]figure{seconds, perSecond, p50, p99}, secondDayColumns()...), func(c benchCase) bool { return c.secondDay != nil })
}

// table is empty if it would have no rows.
func (r results) table(o options, title string, columns []figure, includes func(benchCase) bool) string {
	var rows strings.Builder
	for _, c := range o.cases {
		for _, s := range o.setups {
			if !includes(c) || len(r[cell{s, c.name}]) == 0 {
				continue
			}
			fmt.Fprintf(&rows, "| %s | %s |", c.name, s)
			for _, column := range columns {
				fmt.Fprintf(&rows, " %s |", formatValue(r.median(s, c.name, column)))
			}
			rows.WriteString("\n")
		}
	}
	if rows.Len() == 0 {
		return ""
	}
	var head strings.Builder
	fmt.Fprintf(&head, "\n| %s | setup |", title)
	for _, column := range columns {
		fmt.Fprintf(&head, " %s |", column)
	}
	return head.String() + "\n|" + strings.Repeat("---|", 2+len(columns)) + "\n" + rows.String()
}

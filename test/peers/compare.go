package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"runtime"
	"slices"
	"strings"
)

// figures are what a run has measured, by figure.
type figures [figureCount]float64

const (
	perSecond  = iota
	p50        // ms
	p99        // ms
	processor  // seconds of all servers for 1,000 calls
	syncMS     // one fdatasync after a pause; Writ alone
	p50InSyncs // Writ alone
	figureCount
)

// row is one line of a table. Its measure fails unless the audit passes.
type row struct {
	name    string
	measure func(context.Context, *run) (figures, error)
}

const (
	writOne      = "Writ, one node"
	onPostgres   = "service on PostgreSQL"
	onRedis      = "service on Redis"
	onLog        = "service on a bare log"
	writThree    = "Writ, three nodes"
	onEtcd       = "service on etcd, three members"
	onJetStream  = "service on JetStream, three replicas"
	loneClient   = ", lone client"
	oneHotEntity = ", one hot entity"
)

func comparison() []row {
	return []row{
		{writOne, writ(1)},
		{onPostgres, peer("postgres", startPostgres)},
		{onRedis, peer("redis", startRedis)},
		{onLog, peer("log", startLog)},
		{writThree, writ(3)},
		{onEtcd, peer("etcd", startThree("etcd"))},
		{onJetStream, peer("nats", startThree("nats"))},
	}
}

func extremes() []row {
	return []row{
		{writOne + oneHotEntity, writ(1, "--entities=1")},
		{writOne + loneClient, writ(1, "--clients=1")},
		{writThree + loneClient, writ(3, "--clients=1")},
	}
}

func otherLoads() (rows []row) {
	for i, name := range []string{writOne, writThree} {
		nodes := 1 + 2*i
		for _, flag := range []string{
			"--clients=1", "--clients=16", "--clients=64", "--clients=256", "--clients=1024",
			"--unary", "--load=reads", "--load=stale-reads", "--load=file",
		} {
			rows = append(rows, row{name + ", `" + flag + "`", writ(nodes, flag)})
		}
	}
	return rows
}

// compare runs the rows in turns, so that a slow minute of the machine falls on all. A
// row that fails is named in the error and has no figures.
func compare(ctx context.Context, o options, rows []row, w io.Writer) error {
	rows = slices.DeleteFunc(rows, func(r row) bool { return !o.only.MatchString(r.name) })
	if len(rows) == 0 || o.rounds < 1 || o.entities < 1 || o.duration <= 0 {
		return errors.New("nothing to measure: -only must match a row, and -rounds, -entities and -duration must be positive")
	}
	all := results{}
	var errs []error
	for round := range o.rounds {
		for _, r := range rows {
			if len(all[r.name]) < round || ctx.Err() != nil {
				continue
			}
			f, err := runOnce(ctx, o, r)
			if err != nil {
				log.Printf("round %d: %s failed", round+1, r.name)
				errs = append(errs, fmt.Errorf("%s: %w", r.name, err))
				delete(all, r.name)
				continue
			}
			log.Printf("round %d: %s: %.0f/s", round+1, r.name, f[perSecond])
			all[r.name] = append(all[r.name], f)
		}
	}
	verdicts, missed := judge(all.targets(o))
	if missed && o.strict {
		errs = append(errs, errors.New("a target is missed"))
	}
	text := fmt.Sprintf("Medians of %d rounds of %s after %s of warm-up, with %d entities, on %d cores.\n\n",
		o.rounds, o.duration, o.warmup, o.entities, runtime.NumCPU()) + all.table(rows) + verdicts
	_, err := io.WriteString(w, text)
	return errors.Join(append(errs, err, ctx.Err())...)
}

// results are the runs of each row.
type results map[string][]figures

// spread is NaN for a row without runs.
func (r results) spread(name string, figure int) (least, median, most float64) {
	var v []float64
	for _, f := range r[name] {
		v = append(v, f[figure])
	}
	if len(v) == 0 {
		v = append(v, math.NaN())
	}
	slices.Sort(v)
	return v[0], (v[(len(v)-1)/2] + v[len(v)/2]) / 2, v[len(v)-1]
}

func (r results) median(name string, figure int) float64 {
	_, median, _ := r.spread(name, figure)
	return median
}

func (r results) table(rows []row) string {
	var b strings.Builder
	b.WriteString("| | per second (range) | p50 / p99, ms | servers' CPU seconds per 1,000 |\n|---|---|---|---|\n")
	for _, row := range rows {
		least, median, most := r.spread(row.name, perSecond)
		if math.IsNaN(median) {
			fmt.Fprintf(&b, "| %s | failed | | |\n", row.name)
			continue
		}
		latency := "–"
		if r.median(row.name, p50) > 0 {
			latency = fmt.Sprintf("%.2f / %.1f", r.median(row.name, p50), r.median(row.name, p99))
		}
		fmt.Fprintf(&b, "| %s | %.1fk (%.1f–%.1f) | %s | %.3f |\n", row.name, median/1e3, least/1e3, most/1e3, latency, r.median(row.name, processor))
	}
	return b.String()
}

// target is a figure with its bound. The value is NaN if one of its rows was not measured.
type target struct {
	name   string
	value  float64
	sign   string
	target float64
}

// targets returns the targets of the comparison that the options select.
func (r results) targets(o options) []target {
	switch {
	case o.workers:
		return r.workerTargets()
	case o.transfers:
		return r.transferTargets(o.delay)
	case o.rate > 0:
		return nil
	case o.delay > 0:
		return r.clusterTargets(2)
	case o.long:
		return r.longTargets()
	}
	return r.shortTargets()
}

func (r results) ratio(a, b string, figure int) float64 {
	return r.median(a, figure) / r.median(b, figure)
}

func (r results) longTargets() []target {
	return append([]target{
		{"one node ÷ PostgreSQL", r.ratio(writOne, onPostgres, perSecond), "≥", 2.7},
		{"one node ÷ PostgreSQL: p99", r.ratio(writOne, onPostgres, p99), "≤", 0.5},
		{"three nodes ÷ one node: CPU per command", r.ratio(writThree, writOne, processor), "≤", 2.7},
	}, r.clusterTargets(2.2)...)
}

func (r results) clusterTargets(timesJetStream float64) []target {
	return []target{
		{"three nodes ÷ etcd", r.ratio(writThree, onEtcd, perSecond), "≥", 2},
		{"three nodes ÷ etcd: p99", r.ratio(writThree, onEtcd, p99), "≤", 1},
		{"three nodes ÷ JetStream", r.ratio(writThree, onJetStream, perSecond), "≥", timesJetStream},
		{"three nodes ÷ JetStream: p99", r.ratio(writThree, onJetStream, p99), "≤", 1},
	}
}

func (r results) shortTargets() []target {
	rate := func(name string) float64 { return r.median(name, perSecond) }
	lone := func(name string) string {
		return fmt.Sprintf("lone client's p50 ÷ one fdatasync (%.2f ms)", r.median(name+loneClient, syncMS))
	}
	return []target{
		{"one node ÷ bare log", rate(writOne) / rate(onLog), "≥", 0.55},
		{"one node ÷ Redis", rate(writOne) / rate(onRedis), "≥", 0.8},
		{"one node ÷ PostgreSQL", rate(writOne) / rate(onPostgres), "≥", 2.7},
		{"one node: p99, ms", r.median(writOne, p99), "≤", 17},
		{"three nodes ÷ etcd", rate(writThree) / rate(onEtcd), "≥", 1.5},
		{"three nodes ÷ JetStream", rate(writThree) / rate(onJetStream), "≥", 1.5},
		{"one node: " + lone(writOne), r.median(writOne+loneClient, p50InSyncs), "≤", 2},
		{"three nodes: " + lone(writThree), r.median(writThree+loneClient, p50InSyncs), "≤", 5.5},
		{"one node: CPU seconds per 1,000", r.median(writOne, processor), "≤", 0.12},
		{"three nodes: CPU seconds per 1,000", r.median(writThree, processor), "≤", 0.45},
		{"one hot entity: thousands per second", rate(writOne+oneHotEntity) / 1e3, "≥", 14},
	}
}

// judge makes the table of the targets whose rows were measured.
func judge(targets []target) (table string, missed bool) {
	var b strings.Builder
	for _, t := range targets {
		if math.IsNaN(t.value) {
			continue
		}
		met := "yes"
		if t.sign == "≥" && t.value < t.target || t.sign == "≤" && t.value > t.target {
			met, missed = "no", true
		}
		fmt.Fprintf(&b, "| %s | %.4g | %s %g | %s |\n", t.name, t.value, t.sign, t.target, met)
	}
	if b.Len() == 0 {
		return "", false
	}
	return "\n| Writ | measured | target | met |\n|---|---|---|---|\n" + b.String(), missed
}

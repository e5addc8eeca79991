package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"math"
	"runtime"
	"slices"
	"strings"
)

// figures are what a run has measured, by figure.
type figures [figureCount]float64

const (
	perSecond       = iota
	p50             // ms
	p99             // ms
	processor       // seconds of all servers for 1,000 calls
	longest         // ms
	commits         // of entities, for each call; only with -versions
	memory          // MiB of all nodes at their peaks; only with -versions
	workerProcessor // seconds of the worker for 1,000 calls; only with -versions
	eventDelay      // ms; only with -versions and -rate
	figureCount
)

// row is one line of a table. Its measure fails unless the audit passes.
type row struct {
	name    string
	measure func(context.Context, *run) (figures, error)
}

const (
	writOne         = "Writ, one node"
	onPostgres      = "service on PostgreSQL"
	onRedis         = "service on Redis"
	onLog           = "service on a bare log"
	onReplicatedLog = "service on a bare log, three replicas"
	writThree       = "Writ, three nodes"
	onEtcd          = "service on etcd, three members"
	onJetStream     = "service on JetStream, three replicas"
	onRelease       = ", last release"
	toLeaders       = ", calls to the leaders"
	loneClient      = ", lone Go client"
	oneHotEntity    = ", one hot entity"
	fewEntities     = goClient + ", a thousand entities"
	manyEntities    = goClient + ", two million entities"
)

// comparison calls every system with unary gRPC, and Writ also through its Go client.
func comparison() []row {
	return []row{
		{writOne, called(1, viaGRPC)},
		{writOne + goClient, called(1, viaGo)},
		{onPostgres, peer("postgres", startPostgres)},
		{onRedis, peer("redis", startRedis)},
		{onLog, peer("log", startLog)},
		{writThree, called(3, viaGRPC)},
		{writThree + toLeaders, called(3, viaLeaders)},
		{writThree + goClient, called(3, viaGo)},
		{writThree + httpClient, called(3, viaHTTP)},
		{onReplicatedLog, peer("log", startReplicatedLog)},
		{onEtcd, peer("etcd", startThree("etcd"))},
		{onJetStream, peer("nats", startThree("nats"))},
	}
}

func extremes() []row {
	return []row{
		{writOne + goClient + oneHotEntity, writ(1, "--entities=1")},
		{writOne + loneClient, writ(1, "--clients=1")},
		{writThree + loneClient, writ(3, "--clients=1")},
	}
}

// sizes shows how the throughput depends on the number of entities.
func sizes() []row {
	return []row{
		{writOne + fewEntities, writ(1, "--entities=1000")},
		{writOne + manyEntities, writ(1, "--entities=2000000")},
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
	all, failed, suffixes := results{}, map[string]bool{}, map[string]bool{}
	var errs []error
	for round := range o.rounds {
		for _, r := range rows {
			if failed[r.name] || ctx.Err() != nil {
				continue
			}
			loads, err := runOnce(ctx, o, r)
			if err != nil {
				log.Printf("round %d: %s failed", round+1, r.name)
				errs = append(errs, fmt.Errorf("%s: %w", r.name, err))
				failed[r.name] = true
				for suffix := range suffixes {
					delete(all, r.name+suffix)
				}
				continue
			}
			for _, suffix := range slices.Sorted(maps.Keys(loads)) {
				name, f := r.name+suffix, loads[suffix]
				log.Printf("round %d: %s: %.0f/s, %.0f µs of CPU each, p99 %.1f ms, longest %.0f ms", round+1, name, f[perSecond], 1e3*f[processor], f[p99], f[longest])
				all[name], suffixes[suffix] = append(all[name], f), true
			}
		}
	}
	verdicts, missed := judge(all.targets(o))
	if missed && o.strict {
		errs = append(errs, errors.New("a target is missed"))
	}
	caption := fmt.Sprintf("Medians of %d rounds of %s after %s of warm-up, with %d entities, on %d cores.",
		o.rounds, o.duration, o.warmup, o.entities, runtime.NumCPU())
	table := all.table(rows, slices.Sorted(maps.Keys(suffixes)))
	if o.versions {
		table = all.pairTable(rows)
	}
	_, err := io.WriteString(w, caption+"\n\n"+table+verdicts)
	if o.plot != "" && ctx.Err() == nil {
		errs = append(errs, all.plot(o.plot, caption))
	}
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
	return spreadOf(v)
}

// spreadOf sorts the values. It is NaN if there are none.
func spreadOf(v []float64) (least, median, most float64) {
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

// table lists the rows that have figures, load by load.
func (r results) table(rows []row, suffixes []string) string {
	var b strings.Builder
	b.WriteString("| | per second (range) | p50 / p99 / longest, ms | servers' CPU per call, µs | share of the bare log |\n|---|---|---|---|---|\n")
	for _, suffix := range suffixes {
		for _, row := range rows {
			name := row.name + suffix
			least, median, most := r.spread(name, perSecond)
			if math.IsNaN(median) {
				continue
			}
			latency := "–"
			if r.median(name, p50) > 0 {
				latency = fmt.Sprintf("%.2f / %.1f / %.0f", r.median(name, p50), r.median(name, p99), r.median(name, longest))
			}
			fmt.Fprintf(&b, "| %s | %.0f (%.0f–%.0f) | %s | %.0f | %s |\n",
				name, median, least, most, latency, 1e3*r.median(name, processor), r.shareOfLimit(row.name, suffix))
		}
	}
	return b.String()
}

// shareOfLimit formats a row's throughput as a share of that of the bare log with as many replicas. It is empty
// for a row that is not Writ's, or that has another load or client.
func (r results) shareOfLimit(name, suffix string) string {
	limit := map[string]string{writOne: onLog, writThree: onReplicatedLog}[name]
	if share := r.ratio(name+suffix, limit+suffix, perSecond); limit != "" && !math.IsNaN(share) {
		return fmt.Sprintf("%.2f", share)
	}
	return ""
}

func (r results) ratio(a, b string, figure int) float64 {
	return r.median(a, figure) / r.median(b, figure)
}

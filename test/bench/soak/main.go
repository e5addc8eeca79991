// Command soak measures Writ in the steady state: under minutes of load, with a million entities,
// tens of millions of remembered keys and a memory limit. It prints each figure beside its target,
// exits with status 1 if one is missed, and draws plots.
//
// Run it with "make bench STAGES=soak" on a quiet Linux machine with Docker. SOAK=-h lists the options.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
)

// options are the flags.
type options struct {
	writ, dir, out        string
	wallet, generator     string
	agedNode              string
	stored                int
	clients, trigger      string
	cpu                   float64
	port, memoryMB        int
	entities, keys, churn int
	transfers, expiring   int
	nodes                 int
	scale, offered        float64
	seed, seeds           uint64
	mixed                 time.Duration
	duration, brief       time.Duration
	restore               restoreOptions
	// survival: judge only what does not depend on the machine's speed.
	survival bool
}

// row is one experiment. An error means that it has no result: a node died, or an audit failed.
type row struct {
	name, about string
	run         func(context.Context, options) ([]result, error)
}

func rows() []row {
	return append([]row{
		{"steady", "one node in a container, -duration of load, then SIGKILL and a restart", steady},
		{"keys", "the same, starting with -keys remembered keys; compared with the last run of steady", manyKeys},
		{"restart", "2,000,000 remembered keys, -brief of load, SIGKILL and a restart", restart},
		{"disk", "disk space per remembered command, after -brief of load on 1,000 entities", disk},
		{"churn", "three rounds in which -churn new entities emit an event and are deleted", churn},
		{"transfers", "four rounds of -transfers random transfers among 20,000 entities that live forever, in turns with the last release", transfers},
		{"mixed", "-mixed of values from 10 B to 1 MB in states and tables, in a container of at most 512 MiB, with nine kills", mixed},
		{"broadcast", "one command emits to 10,000 entities of 500 kB, with kills", broadcast},
		{"midnight", "timers of 10,000 entities of 200 kB are due in the same second, with a kill", midnight},
		{"outage", "a quarter of -brief of load, before and while a million events wait for a sink that is down", outage},
		{"new-keys", "four rounds of 100,000 calls to a sink, each under a new key", newKeys},
		{"generated", "-seeds loads with random sizes, fan-outs, timers, outages and kills", generated},
		{"sizing", "the content of 20,000 ordinary orders, compared with the sizing rule", sizing},
		{"expiry", "major faults per flush while -expiring uncached keys with 2 kB replies expire in one store, under load", expiry},
		{"table-query", "CPU time of a table query with 20,000 unflushed commands and with none, in one store", tableQuery},
		{"queue-pop", "CPU time of the eighth thousand pops from a table and of the first, in one store", queuePop},
		{"jobs", "a batch job and an export over -entities accounts, each beside a third of -brief of load", batchJob},
		{"shards", "three nodes with 8 and with 64 shards, twice in turns, each under a sixth of -brief of load", manyShards},
		{"scaling", "three, six and nine nodes, each with the same CPU limit, shards and clients, beside separate clusters of three, under a quarter of -brief of load", scaling},
		{"latency", "three nodes at six fixed rates of transfers, each for a sixth of -brief, and the same on the last release", latency},
		{"ordinary", "throughput and p99 of three nodes without overload, nine times in turns with the last release", ordinary},
		{"refusal", "CPU time of a refusal and of a command, for each of -clients", refusalCost},
		{"overload", "three nodes with -cpu cores each, at three times their capacity for -brief, for each of -clients", overload},
		{"goodput", "the same at five loads up to three times the capacity, each for a third of -brief", goodput},
		{"trouble", "-seeds clusters that must recover from a fault or an overloaded bottleneck, with a random client, deadline and skew", trouble},
		{"hot-entity", "one entity with a handler of 40 ms, at three times its capacity for -brief, for each of -clients", hotEntity},
		{"behind-events", "reads and commands behind 14,000 events for their entity, and behind 6,000 for their Python worker", behindEvents},
		{"idle", "CPU time of three nodes with 256 shards and no clients, over a third of -brief", idle},
		{"restore", "a restore of a tenth of -restore-mb and of all of it, until three nodes have every shard", restoreTimes},
		{"lifecycle", "three nodes with -stored orders, under load through a rolling restart, a kill, a lost volume, a split, a backup and a restore", lifecycle},
		{"upgrade", "the same with data of the last release, which is first upgraded under load", upgradedLifecycle},
	}, slowRows()...)
}

func main() {
	log.SetFlags(log.Ltime)
	if os.Getenv(churnNodeEnv) != "" {
		if err := slowDownThisNode(); err != nil {
			log.Fatal(err)
		}
		serveChurn()
		return
	}
	var o options
	flag.StringVar(&o.writ, "writ", "dist/writ", "the binary to measure; it must be static")
	flag.StringVar(&o.wallet, "wallet", "dist/wallet", "the binary of test/bench/wallet, for the rows transfers, scaling and latency; that of the last release has the suffix -release")
	flag.StringVar(&o.agedNode, "agednode", "dist/agednode", "the binary of test/bench/agednode, for the rows lifecycle and upgrade; that of the last release has the suffix -release")
	flag.IntVar(&o.stored, "stored", 2_000_000, "orders of 1 kB that those rows start with")
	flag.StringVar(&o.generator, "load", "dist/load", "the binary of test/bench/load; that of the last release has the suffix -release")
	flag.StringVar(&o.clients, "clients", "writ,release,grpc,http,http-close", "the clients of test/bench/load to use; release is Writ's client of the last release")
	flag.StringVar(&o.trigger, "trigger", "", "the only trigger that the row trouble uses (default all)")
	flag.Float64Var(&o.cpu, "cpu", 0.12, "cores of each node in the rows from refusal to trouble; 0 for no limit")
	flag.StringVar(&o.dir, "dir", "/var/tmp", "a directory on the disk to measure")
	flag.StringVar(&o.out, "out", "dist/soak-results", "directory for the plots and the samples behind them")
	flag.IntVar(&o.port, "port", 22200, "the first of 36 free ports on loopback")
	flag.IntVar(&o.memoryMB, "memory-mb", 1024, "memory limit of the container; 0 runs the node without Docker")
	flag.IntVar(&o.entities, "entities", 1_000_000, "accounts that the load chooses from")
	flag.IntVar(&o.keys, "keys", 50_000_000, "remembered keys that the row keys starts with")
	flag.IntVar(&o.churn, "churn", 300_000, "entities in each round of the row churn")
	flag.IntVar(&o.transfers, "transfers", 400_000, "transfers in each round of the row transfers")
	flag.IntVar(&o.expiring, "expiring", 450_000, "keys that expire in the row expiry")
	flag.IntVar(&o.nodes, "nodes", 1, "nodes in the rows from broadcast to sizing, each in a container of at most 512 MiB")
	flag.Float64Var(&o.offered, "offered", 150, "commands per second that eight clients offer in the rows slow-disk, slow-cpu and slow-link, and 16 in lifecycle and upgrade")
	flag.Float64Var(&o.scale, "scale", 1, "a factor for the number of entities and events in those rows")
	flag.Uint64Var(&o.seed, "seed", 1, "the first seed of the rows generated and trouble")
	flag.Uint64Var(&o.seeds, "seeds", 20, "seeds that each of those rows runs")
	flag.DurationVar(&o.mixed, "mixed", 10*time.Minute, "load of the row mixed")
	flag.DurationVar(&o.duration, "duration", 20*time.Minute, "load of the rows steady and keys")
	flag.DurationVar(&o.brief, "brief", time.Minute, "load of the rows restart and disk")
	flag.BoolVar(&o.survival, "survival", false, "fail only on kills, refusals and wrong results, not on speed")
	o.restore.declare()
	var about strings.Builder
	about.WriteString("comma-separated rows to run (default all):")
	for _, r := range rows() {
		fmt.Fprintf(&about, "\n  %-12s %s", r.name, r.about)
	}
	names := flag.String("rows", "", about.String())
	flag.Parse()
	if flag.NArg() > 0 {
		log.Fatalf("unexpected argument %q: choose rows with -rows", flag.Arg(0))
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, o, *names, os.Stdout)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

func choose(names string) (chosen []row, _ error) {
	all := rows()
	if names == "" {
		return all, nil
	}
	for name := range strings.SplitSeq(names, ",") {
		i := slices.IndexFunc(all, func(r row) bool { return r.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no row %q: -h lists them", name)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

func run(ctx context.Context, o options, names string, w io.Writer) error {
	chosen, err := choose(names)
	if err != nil {
		return err
	}
	if min(o.duration, o.brief, o.mixed) < 4*time.Second || min(o.entities, o.keys, o.churn, o.transfers, o.expiring, o.stored) < 1 || o.memoryMB < 0 {
		return errors.New("-duration, -brief and -mixed must be at least 4s, and -entities, -keys, -churn, -transfers, -expiring and -stored at least 1")
	}
	if o.nodes != 1 && o.nodes != clusterNodes || min(o.scale, o.offered) <= 0 || o.seeds == 0 {
		return errors.New("-nodes must be 1 or 3, and -scale, -offered and -seeds must be positive")
	}
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	var errs []error
	var table strings.Builder
	table.WriteString("\n| row | figure | measured | target | met |\n|---|---|---|---|---|\n")
	for _, r := range chosen {
		log.Printf("%s: %s", r.name, r.about)
		began := time.Now()
		results, err := r.run(ctx, o)
		log.Printf("%s took %v", r.name, time.Since(began).Round(time.Second))
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", r.name, err))
			fmt.Fprintf(&table, "| %s | failed | | | no |\n", r.name)
		}
		for _, one := range results {
			fmt.Fprintf(&table, "| %s | %s |\n", r.name, one)
			if !one.met() && (!one.speed || !o.survival) {
				errs = append(errs, fmt.Errorf("%s: the target is missed: %s", r.name, one.name))
			}
		}
		if ctx.Err() != nil {
			break
		}
	}
	_, err = io.WriteString(w, table.String())
	return errors.Join(append(errs, err, drawSaved(o.out))...)
}

// result is a figure, with its target if it has one.
type result struct {
	name   string
	value  float64
	sign   string // "≥", "≤" or none
	target float64
	speed  bool // it depends on the machine, and on what else runs there
}

func (r result) met() bool {
	return r.sign == "" || r.sign == "≥" && r.value >= r.target || r.sign == "≤" && r.value <= r.target
}

func (r result) String() string {
	value := fmt.Sprintf("%.3g", r.value)
	if r.value >= 100 {
		value = fmt.Sprintf("%.0f", r.value)
	}
	if r.sign == "" {
		return fmt.Sprintf("%s | %s | |", r.name, value)
	}
	return fmt.Sprintf("%s | %s | %s %g | %s", r.name, value, r.sign, r.target, map[bool]string{true: "yes", false: "no"}[r.met()])
}

// Command peers measures Writ in turns with what one would build instead: a gRPC service
// on PostgreSQL, Redis, etcd, NATS JetStream or a bare log, and a saga on DBOS or Restate. It prints the
// tables of docs/reference/performance.md. Run it with "make bench STAGES=peers", on Linux and on a quiet machine.
// "peers -versions" compares with the last release. "peers aged" measures old data instead, and has options of its own.
//
// It is a module of its own, so that Writ does not depend on the servers linked in here.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strconv"
	"syscall"
	"time"

	"writ/base/heap"
	"writ/base/system"
)

// The load, which is that of "writ bench" by default.
const (
	clients    = 64
	payload    = 256
	duplicates = 0.01
)

// heapFloor is the default of Writ's --heap-floor-mb. Every server in Go paces its garbage collector as Writ does.
const heapFloor = 128 << 20

// entities is the number of accounts. A service gets it from its environment.
var entities = 1000 //nolint:gochecknoglobals // it is set once, before the servers or the load start

const entitiesEnv = "PEERS_ENTITIES"

// options are those of a whole comparison.
type options struct {
	writ             string
	dir              string
	only             *regexp.Regexp
	rounds, port     int
	entities         int
	long, strict     bool
	workers          bool
	clients          bool
	transfers        bool
	restate          bool
	versions         bool
	release          string
	partitions       int
	wallet           string
	orderNode        string
	plot             string
	rate             int
	warmup, duration time.Duration
	delay            time.Duration
	network          *network // nil without a delay
}

func main() {
	log.SetFlags(0)
	if len(os.Args) > 2 && os.Args[1] == "child" {
		heap.SetFloor(heapFloor)
		if err := system.CoalesceTimers(); err != nil { // as "writ serve" does
			log.Fatal(err)
		}
		system.AllowForSyncs()
		entities, _ = strconv.Atoi(os.Getenv(entitiesEnv))
		log.Fatalf("%s: %v", os.Args[2], child(os.Args[2], os.Args[3:]))
	}
	if len(os.Args) > 1 && os.Args[1] == "aged" {
		if err := onOldData(os.Args[2:]); err != nil {
			log.Fatal(err)
		}
		return
	}
	o := options{only: regexp.MustCompile("")}
	flag.StringVar(&o.writ, "writ", "dist/writ", "the program to measure")
	flag.StringVar(&o.dir, "dir", "/var/tmp", "a directory on the disk to measure")
	flag.TextVar(o.only, "only", o.only, "measure only the rows that match this `expression`")
	flag.IntVar(&o.rounds, "rounds", 3, "runs of each row; the tables show medians")
	flag.IntVar(&o.port, "port", 22100, "the first of 40 free ports on loopback")
	flag.DurationVar(&o.warmup, "warmup", time.Second, "load before each measurement")
	flag.DurationVar(&o.duration, "duration", 4*time.Second, "length of each measurement")
	loads := flag.Bool("loads", false, "measure Writ alone: 1 to 1,024 clients, reads and a file")
	flag.IntVar(&o.entities, "entities", entities, "accounts that the load chooses from")
	flag.BoolVar(&o.long, "long", false, "the steady state: changes the defaults to -entities 1000000 -warmup 45s -duration 45s -rounds 1")
	flag.BoolVar(&o.strict, "strict", false, "exit with status 1 if a target is missed")
	flag.BoolVar(&o.workers, "workers", false, "compare kinds in workers with compiled ones; -writ must name test/bench/workerbench")
	flag.DurationVar(&o.delay, "delay", 0, "round trip between the members of a cluster; needs root")
	flag.IntVar(&o.rate, "rate", 0, "send this many commands per second, and count latency from when each was due")
	flag.BoolVar(&o.transfers, "transfers", false, "measure transfers between random entities, in turns with the last release")
	flag.BoolVar(&o.clients, "clients", false, "measure the Go client, a generated gRPC client and HTTP, in turns with the last release; changes the defaults to -entities 100000 -duration 15s")
	flag.BoolVar(&o.restate, "restate", false, "measure orders in one worker, in turns with Restate; needs root, and changes the defaults to -warmup 4s -duration 5s")
	flag.IntVar(&o.partitions, "partitions", 2, "with -restate, the partitions or shards of a single node")
	flag.BoolVar(&o.versions, "versions", false, "measure orders and commands at the same time as the last release; changes the defaults to -entities 100000 -warmup 4s -duration 15s")
	flag.StringVar(&o.release, "release", "dist/release", "with -versions, a checkout of the last release that has dist/writ and dist/sagas; \".\" is the control")
	flag.StringVar(&o.wallet, "wallet", "dist/wallet", "the binary of test/bench/wallet; that of the last release has the suffix -release")
	flag.StringVar(&o.orderNode, "ordernode", "dist/ordernode", "the binary of test/bench/ordernode")
	flag.StringVar(&o.plot, "plot", "", "measure only Writ and its alternatives, and draw the medians in this SVG `file`")
	flag.Parse()
	rows := comparison()
	if o.rate == 0 && o.delay == 0 { // orders have a fixed number of clients, and their vendor is on loopback
		rows = append(rows, orderRows()...)
	}
	if o.long {
		o.entities, o.warmup, o.duration, o.rounds = 1_000_000, 45*time.Second, 45*time.Second, 1
		flag.Parse() // flags that were given still count
		rows = append(rows, sizes()...)
	} else if o.plot == "" {
		rows = append(rows, extremes()...)
	}
	if o.plot != "" { // a bare log is nothing that one could choose instead
		rows = slices.DeleteFunc(rows, func(r row) bool { return r.name == onLog || r.name == onReplicatedLog })
	}
	if *loads {
		rows = otherLoads()
	}
	if o.transfers {
		rows = transferRows()
	}
	if o.workers {
		rows = workerRows(o.writ)
	}
	if o.clients {
		// Shorter runs depend on whether a flush or the growth of the heap happens to fall into them.
		o.entities, o.duration = 100_000, 15*time.Second
		rows = clientRows()
		flag.Parse()
	}
	if o.restate {
		o.warmup, o.duration = 4*time.Second, 5*time.Second // Node.js compiles for some seconds
		rows = restateRows()
		flag.Parse()
	}
	if o.versions {
		o.entities, o.warmup, o.duration = 100_000, 4*time.Second, 15*time.Second
		rows = versionRows(o)
		flag.Parse()
	}
	entities = o.entities
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := compareOnNetwork(ctx, o, rows)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// compareOnNetwork sets up the emulated hosts, if there is a delay, and runs the comparison.
func compareOnNetwork(ctx context.Context, o options, rows []row) (err error) {
	switch {
	case o.delay < 0 || o.rate < 0:
		return errors.New("-delay and -rate must not be negative")
	case o.restate && o.delay > 0:
		return errors.New("-restate runs on loopback, so it takes no -delay")
	case (o.restate || o.delay > 0) && os.Getenv(isolatedEnv) == "":
		return isolate(ctx)
	case o.restate:
		if err := configure(nil, "link set lo up"); err != nil {
			return err
		}
	case o.delay > 0:
		if o.network, err = newNetwork(o.delay); err != nil {
			return err
		}
	}
	return compare(ctx, o, rows, os.Stdout)
}

// child is a server that a run has started. It returns only if it fails.
func child(role string, args []string) error {
	switch role {
	case "service":
		return serve(args[0], args[1], args[2:])
	case "dbos":
		return serveDBOS(args[0], args[1], args[2])
	case "restate":
		return serveRestateShop(args[0])
	case "follower":
		return follow(args[0], args[1])
	case "etcd":
		return serveEtcd(args[0], args[1], args[2], args[3:])
	case "nats":
		return serveNATS(args[0], args[1], args[2], args[3:])
	}
	return errors.New("no such role")
}

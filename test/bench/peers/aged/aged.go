// Package aged measures Writ and PostgreSQL on old data that does not fit into their memory, on an emulated network
// volume. docs/internals/benchmarks.md describes the method.
package aged

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"writ/test/bench/peers/volume"
)

// Shop places the orders of the order saga on a cluster.
type Shop interface {
	// Place runs one saga to its end.
	Place(ctx context.Context) error
	// Audit checks the effects of all sagas that this shop has placed.
	Audit(ctx context.Context) error
	Close()
}

// OpenShop prepares a cluster for sagas. It gets the nodes' binary, and the addresses of their APIs.
type OpenShop func(ctx context.Context, binary string, grpc, http []string, inWorker bool) (Shop, error)

// Config is what the program provides.
type Config struct {
	// Emulator is a command that calls [volume.Emulate] with the arguments that follow it.
	Emulator []string
	OpenShop OpenShop
}

// options are those of a whole comparison.
type options struct {
	Config
	setups              []setup
	cases               []benchCase
	binary              string
	nodeFlags           []string
	images, plot        string
	fillOnly, refill    bool
	limits              volume.Limits
	memoryMB            int
	port, rounds        int
	size, clients       int
	rate, light         int
	warmup, duration    time.Duration
	patience            time.Duration
	control             time.Duration
	beside, besideSagas int
}

const defaultSetups = "postgres/1/2M,writ/1/2M,writ/1/0,writ/1/10M,writ/3/2M,writ/3/0"

func parse(config Config, args []string) (o options, err error) {
	o.Config = config
	flags := flag.NewFlagSet("peers aged", flag.ExitOnError)
	setups := flags.String("setups", defaultSetups, "what to measure in turns, each as SYSTEM/NODES/ORDERS or SYSTEM/NODES/ORDERS+SAGAS, with the numbers\n"+
		"of stored orders and of finished sagas; the systems are writ, release (Writ's last release) and postgres;\n"+
		"a further /shop, /sagas, /carts or /worker gives the orders the shape that a case of the second day needs,\n"+
		"and a final @SHARDS fixes the number of shards")
	cases := flags.String("cases", "loads", describeCases())
	flags.StringVar(&o.binary, "node", "dist/agednode", "the binary of test/bench/agednode; that of the last release has the suffix -release,\nand those of scripts/build-agednode end in -faults and -cold")
	nodeFlags := flags.String("node-flags", "", "further flags of writ serve, for the system writ")
	flags.StringVar(&o.images, "images", "/var/tmp/aged", "the `directory` that keeps the filled images, and the servers' logs")
	flags.StringVar(&o.plot, "plot", "", "draw the medians of the loads in this SVG `file`")
	flags.BoolVar(&o.fillOnly, "fill", false, "only make the missing images; the machine need not be quiet")
	flags.BoolVar(&o.refill, "refill", false, "replace the images of the system writ, as is necessary after a change to its files")
	flags.IntVar(&o.limits.IOPS, "iops", 3000, "operations per second of each volume; 0 uses the local disk")
	flags.IntVar(&o.limits.MiBPerSecond, "bandwidth", 125, "MiB per second of each volume")
	flags.DurationVar(&o.limits.Latency, "latency", 500*time.Microsecond, "least time of an operation; the emulation adds to it")
	flags.IntVar(&o.memoryMB, "memory-mb", 1024, "memory of each server, with its page cache; 0 for no limit")
	flags.IntVar(&o.port, "port", 22300, "the first of 12 free ports on loopback")
	flags.IntVar(&o.rounds, "rounds", 1, "runs of each setup; the tables show medians")
	flags.IntVar(&o.size, "size", 1000, "bytes of an order's text")
	flags.IntVar(&o.clients, "clients", 64, "calls in flight, at most")
	flags.IntVar(&o.rate, "rate", 1000, "new orders per second in the case rate")
	flags.IntVar(&o.light, "light", 500, "new orders per second in the case light, and beside an operation")
	flags.IntVar(&o.beside, "beside", 600, "commands per second beside a backlog; 0 leaves the node idle")
	flags.IntVar(&o.besideSagas, "beside-sagas", 200, "new sagas per second beside the backlog of timelines; 0 leaves the node idle")
	flags.DurationVar(&o.control, "control", time.Minute, "length of the measurement before a backlog is due")
	flags.DurationVar(&o.warmup, "warmup", 30*time.Second, "load before each measurement")
	flags.DurationVar(&o.duration, "duration", 2*time.Minute, "length of each measurement of a load, of each window, and at most of a backlog")
	flags.DurationVar(&o.patience, "patience", 15*time.Minute, "time after which a start or an operation fails")
	_ = flags.Parse(args) // it exits on an error
	switch {
	case flags.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q: choose with -setups and -cases", flags.Arg(0))
	case min(o.limits.MiBPerSecond, o.rounds, o.size, o.clients, o.rate, o.light) < 1 || min(o.duration, o.control, o.patience) <= 0:
		return o, errors.New("-bandwidth, -rounds, -size, -clients, -rate, -light, -duration, -control and -patience must be positive")
	case min(o.limits.IOPS, o.memoryMB, o.beside, o.besideSagas) < 0 || min(o.warmup, o.limits.Latency) < 0:
		return o, errors.New("-iops, -memory-mb, -beside, -beside-sagas, -warmup and -latency must not be negative")
	case os.Getuid() != 0:
		return o, errors.New("this benchmark mounts volumes and limits memory, so run it as root")
	}
	o.nodeFlags = strings.Fields(*nodeFlags)
	if o.images, err = filepath.Abs(o.images); err != nil {
		return o, err
	}
	if o.setups, err = parseSetups(*setups); err != nil {
		return o, err
	}
	o.cases, err = parseCases(*cases, o.duration)
	return o, err
}

// Run fills the missing images, and measures the setups in turns. It writes the tables of figures, and returns the
// targets that they decide. A case that fails is named in the error, and the others still run.
func Run(ctx context.Context, config Config, args []string, w io.Writer) ([]Target, error) {
	o, err := parse(config, args)
	if err != nil {
		return nil, err
	}
	for _, s := range o.setups {
		if err := o.prepare(ctx, s); err != nil {
			return nil, fmt.Errorf("fill %s: %w", s, err)
		}
	}
	if o.fillOnly {
		return nil, nil
	}
	all := results{}
	var errs []error
	for range o.rounds {
		for _, s := range o.setups {
			for _, cases := range sessionsOf(o.cases, s) {
				if ctx.Err() == nil {
					errs = append(errs, o.measure(ctx, s, cases, all))
				}
			}
		}
	}
	if o.plot != "" && ctx.Err() == nil {
		errs = append(errs, all.plot(o))
	}
	_, err = io.WriteString(w, all.tables(o))
	return all.targets(o), errors.Join(append(errs, err, ctx.Err())...)
}

// sessionsOf groups the cases that apply to a setup by the copy of the image on which they run. Loads share one, so
// that the caches are warm. Any other case has its own.
func sessionsOf(cases []benchCase, s setup) (sessions [][]benchCase) {
	var loads []benchCase
	for _, c := range cases {
		switch {
		case !c.appliesTo(s):
		case c.load != nil:
			loads = append(loads, c)
		default:
			sessions = append(sessions, []benchCase{c})
		}
	}
	if len(loads) > 0 {
		sessions = slices.Insert(sessions, 0, loads)
	}
	return sessions
}

// measure runs cases one after the other, on one copy of a setup's images.
func (o options) measure(ctx context.Context, s setup, cases []benchCase, all results) error {
	c, err := o.cloneCluster(ctx, s)
	if err != nil {
		return fmt.Errorf("%s: %w", s, err)
	}
	var errs []error
	for _, one := range cases {
		f, err := one.run(ctx, c)
		if f != nil {
			log.Printf("%s: %s: %s", s, one.name, f)
		}
		if err == nil {
			all[cell{s, one.name}] = append(all[cell{s, one.name}], f)
		} else {
			log.Printf("%s: %s failed: %v", s, one.name, err)
			errs = append(errs, fmt.Errorf("%s: %s: %w", s, one.name, err))
		}
		if f == nil { // the servers may be gone
			break
		}
	}
	return errors.Join(append(errs, c.close())...)
}

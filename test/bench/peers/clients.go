package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"
)

// These name the rows of -clients and their loads. The program is test/bench/wallet.
const (
	thisVersion = "this version"
	lastRelease = "last release"
	ofCommands  = ": commands"
	ofFailover  = ": commands while a node is killed"
	goClient    = ", Go client"
	grpcClient  = ", generated gRPC client"
	httpClient  = ", HTTP"
)

// clientRows measures each sort of client on three nodes, in turns with the last release.
func clientRows() []row { return []row{{measure: eachClient}} }

// eachClient runs each load on a cluster of each version, one directly after the other, because the speed of a
// virtual machine drifts within a minute. It has only further figures.
func eachClient(ctx context.Context, r *run) (none figures, err error) {
	old, err := r.second()
	if err != nil {
		return none, err
	}
	defer old.stop()
	r.server, old.server = r.wallet, r.wallet+"-release"
	var loads [2]*load
	var audits [2]func() error
	err = onBoth(func(i int) (err error) {
		loads[i], audits[i], err = loadOnWrit(ctx, []*run{r, old}[i], 3, 0)
		return err
	})
	// both does nothing after an error.
	both := func(name string, via connect, reads float64) {
		for _, i := range rand.Perm(len(loads)) {
			if err == nil {
				r.further[[]string{thisVersion, lastRelease}[i]+name], err = withNewClient(ctx, loads[i], via, reads, name == ofFailover+goClient)
			}
		}
	}
	both(ofCommands+goClient, viaGo, 0) // lets the heaps grow; its figures are replaced
	for reads, calls := range []string{ofCommands, ofReads} {
		if reads > 0 { // reads cause no flushes, so shorter runs suffice
			r.duration, old.duration = r.duration/2, old.duration/2
		}
		both(calls+grpcClient, viaGRPC, float64(reads))
		both(calls+httpClient, viaHTTP, float64(reads))
		both(calls+goClient, viaGo, float64(reads))
	}
	if err == nil {
		err = errors.Join(audits[0](), audits[1]())
	}
	both(ofFailover+goClient, viaGo, 0)
	return none, err
}

// withNewClient measures with a client that has learned nothing yet. With kill, a node dies after the warm-up.
func withNewClient(ctx context.Context, l *load, via connect, reads float64, kill bool) (figures, error) {
	ctx, disconnect := context.WithCancel(ctx)
	defer disconnect()
	c, err := via(ctx, l.run)
	if err != nil {
		return figures{}, err
	}
	if kill {
		l.settle, l.duration = nil, time.Second
		defer time.AfterFunc(l.warmup, l.processes[1].Kill).Stop()
	}
	return l.measure(ctx, c, reads)
}

func (r results) clientTargets() []target {
	of := func(load, what string, figure int, sign string, bound float64) target {
		return target{load[len(": "):] + ": " + what + " ÷ last release", r.ratio(thisVersion+load, lastRelease+load, figure), sign, bound}
	}
	return []target{
		of(ofCommands+grpcClient, "nodes' CPU", processor, "≤", 0.82),
		of(ofCommands+httpClient, "nodes' CPU", processor, "≤", 0.82),
		of(ofReads+grpcClient, "throughput", perSecond, "≥", 1.4),
		of(ofReads+httpClient, "throughput", perSecond, "≥", 1.4),
		of(ofReads+goClient, "throughput", perSecond, "≥", 2.5),
		of(ofCommands+goClient, "throughput", perSecond, "≥", 1),
		of(ofCommands+goClient, "p99", p99, "≤", 1),
		of(ofFailover+goClient, "longest wait", longest, "≤", 1),
	}
}

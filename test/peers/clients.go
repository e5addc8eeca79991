package main

import (
	"context"
	"time"
)

// These name the rows of -clients and their loads. The program is test/wallet.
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
func clientRows() []row {
	each := row{measure: eachClient}
	return []row{{thisVersion, serving(false, each)}, {lastRelease, serving(true, each)}}
}

// eachClient runs all loads on one cluster. It has only further figures.
func eachClient(ctx context.Context, r *run) (none figures, _ error) {
	l, audit, err := loadOnWrit(ctx, r, 3, 0)
	if err != nil {
		return none, err
	}
	measure := func(name string, via connect, reads float64) error {
		ctx, disconnect := context.WithCancel(ctx) // a client that reads must not have learned from commands
		defer disconnect()
		c, err := via(ctx, r)
		if err == nil {
			r.further[name], err = l.measure(ctx, c, reads)
		}
		return err
	}
	for reads, calls := range []string{ofCommands, ofReads} {
		for _, c := range []struct {
			name string
			via  connect
		}{{goClient, viaGo}, {grpcClient, viaGRPC}, {httpClient, viaHTTP}} {
			if err := measure(calls+c.name, c.via, float64(reads)); err != nil {
				return none, err
			}
		}
	}
	if err := audit(); err != nil {
		return none, err
	}
	l.settle, r.duration = nil, time.Second
	defer time.AfterFunc(r.warmup, func() { _ = r.processes[1].Process.Kill() }).Stop()
	return none, measure(ofFailover+goClient, viaGo, 0)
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

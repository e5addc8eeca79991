package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"strconv"
	"time"

	"writ/internal/tools/process"
)

// trace is what happened during a load. It is saved as JSON.
type trace struct {
	Label     string
	PerSecond float64 `json:"acked_per_s"`
	Latency   struct {
		P50 float64 `json:"p50"`
		P99 float64 `json:"p99"`
	} `json:"latency_ms"`
	CPU       float64    `json:"processor_s_per_1000"`
	Retries   float64    `json:"retries"`
	Failed    float64    `json:"failed"`
	Intervals []interval `json:"intervals"`
	Usage     []usage
}

// interval is a part of the load, as the clients saw it.
type interval struct {
	End       float64 `json:"end_s"`
	PerSecond float64 `json:"acked_per_s"`
	P99       float64 `json:"p99_ms"`
}

// usage is what the node used at one moment.
type usage struct {
	Seconds, Commands                float64
	Anonymous, Disk, Written, Stored float64 // bytes
	Pressure                         float64
	ClientCPU                        time.Duration
}

// load runs "writ bench", which fails unless its audit passes, and samples the node meanwhile.
func (n *node) load(ctx context.Context, entities int, duration time.Duration) (*trace, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	every := max(time.Second, (duration / 120).Round(time.Second))
	var out, said bytes.Buffer
	bench := exec.CommandContext(ctx, n.writ, "bench", "--json", "--addr", addresses(n.cluster, grpcPort),
		"--entities", strconv.Itoa(entities), "--duration", duration.String(), "--every", every.String())
	bench.Stdout, bench.Stderr = &out, &said
	if err := bench.Start(); err != nil {
		return nil, err
	}
	t := &trace{}
	err := n.sample(ctx, t, bench.Process, duration, every)
	if err != nil {
		cancel()
	}
	if benchErr := bench.Wait(); err != nil || benchErr != nil {
		return nil, fmt.Errorf("load: %w: %s%.2000s", errors.Join(err, benchErr), &said, &out)
	}
	return t, errors.Join(json.Unmarshal(out.Bytes(), t), n.alive())
}

func (n *node) sample(ctx context.Context, t *trace, client *os.Process, duration, every time.Duration) error {
	began, tick := time.Now(), time.NewTicker(every)
	defer tick.Stop()
	for i := 1; time.Since(began) < duration; i++ {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.process.Ended():
			return n.alive()
		case <-tick.C:
		}
		metrics, err := n.metrics(ctx)
		anonymousKB, statusErr := process.Stat(n.pid, "status", "RssAnon")
		written, ioErr := process.Stat(n.pid, "io", "write_bytes")
		if err := errors.Join(err, statusErr, ioErr); err != nil {
			return err
		}
		u := usage{
			Seconds: time.Since(began).Seconds(), Commands: metrics["writ_executed_total"], Pressure: metrics["writ_memory_pressure"],
			Anonymous: anonymousKB * 1024, Disk: n.diskBytes(), Written: written, Stored: metrics["writ_shard_file_live_bytes"],
		}
		u.ClientCPU, _ = process.CPUTime(client.Pid) // a client that has ended reports its own error
		t.Usage = append(t.Usage, u)
		if i%10 == 0 {
			log.Printf("%4.0f s: %.0f commands, memory %.0f MB, pressure %.2f, disk %.0f MB, written %.0f MB",
				u.Seconds, u.Commands, u.Anonymous/1e6, u.Pressure, u.Disk/1e6, u.Written/1e6)
		}
	}
	return nil
}

// rate is the mean throughput between two fractions of the run.
func (t *trace) rate(from, to float64) (mean float64) {
	n := float64(len(t.Intervals))
	part := t.Intervals[int(from*n):max(int(to*n), int(from*n)+1)]
	for _, in := range part {
		mean += in.PerSecond / float64(len(part))
	}
	return mean
}

// clientCost is the client's CPU time per command between two fractions of the run, in µs. Its work
// does not depend on what the node stores, so a change mostly shows that of the machine's speed.
func (t *trace) clientCost(from, to float64) float64 {
	last := float64(max(len(t.Usage)-2, 0)) // the client may have ended before the last sample
	a, b := t.Usage[int(from*last)], t.Usage[int(to*last)]
	return float64((b.ClientCPU - a.ClientCPU).Microseconds()) / max(b.Commands-a.Commands, 1)
}

// writtenPerCommand is measured over the second half of the run, when the files are largest.
func (t *trace) writtenPerCommand() float64 {
	first, last := t.Usage[(len(t.Usage)-1)/2], t.Usage[len(t.Usage)-1]
	return (last.Written - first.Written) / (last.Commands - first.Commands)
}

func (t *trace) peakMemory() (peak float64) {
	for _, u := range t.Usage {
		peak = max(peak, u.Anonymous)
	}
	return peak
}

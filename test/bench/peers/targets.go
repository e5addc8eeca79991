package main

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// target is a figure with its bound. The value is NaN if one of its rows was not measured.
type target struct {
	name   string
	value  float64
	sign   string
	target float64
}

// targets returns the targets of the comparison that the options select. Light loads have none, because there
// a bare log is hardly faster than Writ.
func (r results) targets(o options) []target {
	switch {
	case o.restate:
		return r.restateTargets()
	case o.versions:
		return r.versionTargets(o)
	case o.workers:
		return r.workerTargets()
	case o.clients:
		return r.clientTargets()
	case o.transfers:
		return r.transferTargets(o.delay)
	case o.rate > 0 || o.delay > 0:
		return nil
	}
	return []target{
		{"one node: two million entities ÷ a thousand", r.ratio(writOne+manyEntities, writOne+fewEntities, perSecond), "≥", 0.85},
	}
}

func (r results) transferTargets(delay time.Duration) []target {
	switch {
	case delay >= 10*time.Millisecond:
		return []target{{threeAtRate + ": p50 ÷ round trip", r.median(threeAtRate, p50) / (1e3 * delay.Seconds()), "≤", 1.15}}
	case delay > 0:
		return nil
	}
	return []target{
		{threeBusy + " ÷ last release: CPU per transfer", r.ratio(threeBusy, threeBusy+onRelease, processor), "≤", 1},
		{"time until the receiver shows a transfer ÷ until the reply", r.ratio(loneEvent, loneTransfer, p50), "≤", 3},
	}
}

func (r results) workerTargets() (targets []target) {
	for _, load := range []struct {
		name  string
		limit float64
	}{{"", 1.6}, {oneHotEntity, 1.25}, {largeStates, 2}} {
		for _, worker := range []string{goWorker, pythonWorker, nodeWorker} {
			ratio := r.median(worker+load.name, processor) / r.median(compiledKind+load.name, processor)
			targets = append(targets, target{worker + load.name + ": the node's CPU ÷ compiled kind", ratio, "≤", load.limit})
		}
	}
	for _, worker := range []string{pythonWorker, nodeWorker} {
		targets = append(targets, target{worker + " ÷ PostgreSQL", r.median(worker, perSecond) / r.median(onPostgres, perSecond), "≥", 1.5})
	}
	return targets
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

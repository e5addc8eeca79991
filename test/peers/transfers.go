package main

import (
	"context"
	"time"
)

// These name the rows of -transfers, whose program is test/wallet.
const (
	oneAtRate    = "one node, 4,000 transfers per second"
	threeAtRate  = "three nodes, 500 transfers per second"
	loneTransfer = "three nodes, one client, until the reply"
	loneEvent    = "three nodes, one client, until the receiver shows it"
	onRelease    = ", last release"
)

// transferRows measures transfers between random entities at a moderate load, in turns with the last release.
func transferRows() (rows []row) {
	for _, r := range []row{
		{oneAtRate, writ(1, "--load=transfers", "--open", "--rate=4000")},
		{threeAtRate, writ(3, "--load=transfers", "--open", "--rate=500")},
		{loneTransfer, writ(3, "--load=transfers", "--clients=1")},
		{loneEvent, writ(3, "--load=events", "--clients=1")},
	} {
		rows = append(rows, row{r.name, serving(false, r)}, row{r.name + onRelease, serving(true, r)})
	}
	return rows
}

// serving makes a row's nodes run the wallet of this version or of the last release. The load always comes
// from this version.
func serving(release bool, measured row) func(context.Context, *run) (figures, error) {
	return func(ctx context.Context, r *run) (figures, error) {
		r.server = r.wallet
		if release {
			r.server = r.wallet + "-release"
		}
		return measured.measure(ctx, r)
	}
}

func (r results) transferTargets(delay time.Duration) []target {
	switch {
	case delay >= 10*time.Millisecond:
		return []target{{threeAtRate + ": p50 ÷ round trip", r.median(threeAtRate, p50) / (1e3 * delay.Seconds()), "≤", 1.15}}
	case delay > 0:
		return []target{{threeAtRate + ": p50 ÷ that of one client", r.ratio(threeAtRate, loneTransfer, p50), "≤", 1.3}}
	}
	return []target{
		{threeAtRate + ": CPU ÷ last release", r.ratio(threeAtRate, threeAtRate+onRelease, processor), "≤", 0.6},
		{threeAtRate + ": p99 ÷ last release", r.ratio(threeAtRate, threeAtRate+onRelease, p99), "≤", 0.4},
		{oneAtRate + ": p99 ÷ last release", r.ratio(oneAtRate, oneAtRate+onRelease, p99), "≤", 0.4},
		{"time until the receiver shows a transfer ÷ until the reply", r.ratio(loneEvent, loneTransfer, p50), "≤", 3},
	}
}

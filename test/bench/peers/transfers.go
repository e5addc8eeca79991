package main

import (
	"context"
)

// These name the rows of -transfers, whose program is test/bench/wallet.
const (
	oneBusy      = "one node, 64 clients"
	threeBusy    = "three nodes, 64 clients"
	threeAtRate  = "three nodes, 500 transfers per second"
	loneTransfer = "three nodes, one client, until the reply"
	loneEvent    = "three nodes, one client, until the receiver shows it"
)

// transferRows measures transfers between random entities, in turns with the last release.
func transferRows() (rows []row) {
	for _, r := range []row{
		{oneBusy, writ(1, "--load=transfers")},
		{threeBusy, writ(3, "--load=transfers")},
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

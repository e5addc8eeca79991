package console

import (
	"fmt"
	"testing"
)

func TestActivityAndNetwork(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3, "--tokens", tokenFile(t))
	n, b := nodes[0], newTab(t, nodes[0])
	n.writ(t, "lanes", "pause", "--destination", "statement/all", "--yes") // so that events wait
	b.enter("Token", "viewer-token")
	b.press("Activity")
	b.press("5 minutes")
	b.see("Each node takes a sample")

	// Each plot gets a line above zero for n1, which takes the commands, or for a leader.
	const plotted = `() => ["Throughput", "Median latency", "99th percentile latency", "Event backlog", "Sync time", "Memory"].every((title) =>
		[...document.querySelectorAll(".plot")].some((plot) => plot.querySelector("strong").textContent === title &&
			[...plot.querySelectorAll("path:not(.grid)")].some((path) => path.getBBox().width > 0 && path.getBBox().y < 100)))`
	for i := 0; i < 2000 && !b.page.MustEval(plotted).Bool(); i++ {
		nodes[i%4%3].deposit(t, fmt.Sprint("a", i%8), fmt.Sprint("k", i))
	}
	b.await(plotted)
	b.look("activity", "Throughput", "Failed commands", "Disk operations", "Cache misses", "Merges due", "5 minutes ago", "n3")

	b.press("Overview")
	b.look("overview-plots", "Last 15 minutes", "Throughput", "Refusals", "Event delay", "Sync time", "Replica lag")
	b.holds("each plot has a line", `document.querySelectorAll(".plot .series0[d^=M]").length === 6`)

	b.press("Network")
	b.look("network", "To n3", "direct", "No link between live nodes is broken")
	// The view reports no broken link for a node that is too slow to answer, so wait for all six.
	b.await(`() => document.querySelectorAll("main .badge.good").length === 6`, "six direct links")

	// No link can be cut on loopback: test/chaos does that. Here n1's answer is edited.
	b.page.MustEval(`() => {
		window.realFetch = fetch;
		window.fetch = async (...args) => {
			const body = await (await realFetch(...args)).json();
			Object.assign(body.nodes[0].links[0], {state: "TUNNELED", via: "n3"});
			return Response.json(body);
		};
	}`)
	b.look("network-tunneled", "gRPC through n3", "Raft direct")
	b.page.MustEval(`() => { window.fetch = realFetch }`)

	nodes[2].Kill()
	b.look("network-down", "Node n3 does not answer", "down", "unknown")
	b.press("Activity")
	b.see("Node n3 does not answer, so its samples are not shown", "1 hour ago")

	b.press("Sign out")
	b.enter("Token", "client-token")
	b.see("Sign out")
	b.holds("a client is refused", `!!document.querySelector("main [role=alert]") && !document.querySelector(".plot")`)
}

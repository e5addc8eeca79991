package console

import "testing"

func TestRangesAndSplits(t *testing.T) {
	t.Parallel()
	nodes := start(t, 3, "--http-api", "on")
	n, b := nodes[0], newTab(t, nodes[0])
	n.writ(t, "cluster", "split", "--auto", "on")
	b.open("shards")
	b.see("Hash ranges", "4 shards", "40000000–7fffffff", "Automatic splits are on")
	b.holds("no split is shown", `!document.body.innerText.includes("Running splits")`)

	n.writ(t, "cluster", "split", "1")
	b.look("ranges", "5 shards", "40000000–5fffffff", "60000000–7fffffff")
	b.holds("the children stand in their parent's place, each half as wide", `{
		const parts = [...document.querySelectorAll(".ranges li")];
		return parts.map((li) => li.innerText).join() === "0,6,7,2,3" && Math.abs(parts[0].offsetWidth - 2 * parts[1].offsetWidth) < 3;
	}`)

	t.Log("a split waits while a replica is down")
	nodes[2].Kill()
	b.see("Node n3, which has a replica, does not answer")
	n.writ(t, "cluster", "split", "0", "--wait", "0s")
	b.look("splits", "Running splits", "An operator asked for it")
	b.holds("its phase is shown, which depends on whether gossip had given n3 up", `/queued|preparing/.test(document.body.innerText)`)
	b.holds("the bar marks it", `[...document.querySelectorAll(".ranges .splitting")].map((li) => li.innerText).join() === "0"`)
	n.writ(t, "cluster", "split", "--cancel")
	b.await(`() => !document.body.innerText.includes("Running splits")`)
}

package chaos

import (
	"context"
	"regexp"
	"strconv"
	"time"

	"writ/actors/client"
	"writ/test/check"
)

// readAcrossVersions checks a history in which each client knows a single node, so that reads are forwarded
// between the two versions in both directions. It also checks that the upgraded node's reads use streams.
func (r *rig) readAcrossVersions(ctx context.Context, upgraded string, others ...string) {
	r.t.Helper()
	var doors []WeightedDoor
	for _, node := range append([]string{upgraded}, others...) {
		c, err := client.New(r.credentials.Client(r.cluster.Addrs(node).GRPC))
		must(r.t, err)
		defer func() { _ = c.Close() }()
		doors = append(doors, WeightedDoor{&Library{Client: c}, 1})
	}
	w := NewWorkload(WorkloadConfig{Seed: seed(r.t), Clients: 6, Registers: 16, OpsPerClient: 80, Patience: time.Minute, Prefix: "mixed-"}, doors)
	w.Run(ctx)

	const reads = 320
	history, accounts, before := w.History(), w.Accounts(), r.unaryForwards(others)
	for i := range reads {
		op := Op{Action: Read, Account: accounts[i%len(accounts)], Call: history.Now()}
		op.Answer = doors[0].Door.Do(ctx, op)
		op.Return = history.Now()
		if op.Answer.Verdict != Executed {
			r.t.Fatalf("a read through %s: %+v", upgraded, op.Answer)
		}
		history.Add(op)
	}
	if unary := r.unaryForwards(others) - before; unary > reads/2 {
		r.t.Errorf("%d reads through %s caused %d unary calls to the older nodes", reads, upgraded, unary)
	}
	r.check("reads across versions", check.Linearizable(history.Ops(), accounts, time.Minute))
	for _, op := range history.Ops() {
		r.side.Add(op)
	}
}

// unaryForwards returns how many forwarded calls the nodes have answered outside of streams.
func (r *rig) unaryForwards(nodes []string) (total int) {
	r.t.Helper()
	series := regexp.MustCompile(`writ_requests_total\{code="OK",method="writ.node.v1.NodeService/Forward".*\} (\d+)`)
	for _, node := range nodes {
		if found := series.FindStringSubmatch(r.web(node, "GET", "/metrics", "", nil)); found != nil {
			n, _ := strconv.Atoi(found[1])
			total += n
		}
	}
	if total == 0 { // each stream begins with one
		r.t.Error("the metrics show no forwarded call")
	}
	return total
}

package guarantee

import (
	"errors"
	"math"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"writ/actors/account"
	"writ/actors/sink"
	"writ/base/model"
	"writ/internal/services/verify"
	nodev1 "writ/proto/writ/node/v1"
	writv1 "writ/proto/writ/v1"
)

// healthy returns an observation in which all preconditions are met.
func healthy() Observation {
	return Observation{
		Contract: &nodev1.Contract{Window: int64(time.Hour), RetryHorizon: int64(time.Minute)},
		Windows:  map[string]time.Duration{"account": time.Hour},
		Shards: []ObservedShard{
			{Shard: 0, Leader: "n1", Leads: true, Live: 3, Voters: 3},
			{Shard: 1, Leader: "n2"},
		},
		Replicate: 3,
	}
}

// TestEveryPreconditionCanBreak checks that each precondition is met in a healthy cluster, and that the
// corresponding fault makes it unmet, with a reason, without affecting the others.
func TestEveryPreconditionCanBreak(t *testing.T) {
	t.Parallel()
	finding := func(kind verify.Class) func(*Observation) {
		return func(o *Observation) {
			o.Audits = []verify.View{{Shard: 3, Findings: map[verify.Class][]string{kind: {"something is wrong"}}}}
		}
	}
	broken := map[string][]func(*Observation){
		"effects_match_keys":    {finding(verify.Recount)},
		"replicas_equal":        {finding(verify.Replicas)},
		"lanes_agree":           {finding(verify.Phantom), finding(verify.Lost), finding(verify.Totals)},
		"window_agreed":         {func(o *Observation) { o.Drift = errors.New("another window") }},
		"window_covers_retries": {func(o *Observation) { o.Windows["account"] = time.Second }},
		"leaders_known":         {func(o *Observation) { o.Shards[1].Leader = "" }, func(o *Observation) { o.Shards = nil }},
		"meta_group":            {func(o *Observation) { o.Meta = "no leader" }},
		"replicas_complete":     {func(o *Observation) { o.Shards[0].Live = 2 }, func(o *Observation) { o.Shards[1].Dead = []string{"n3"} }},
		"storage_sound":         {func(o *Observation) { o.Shards[1].Problem = "quarantined: truncated" }},
		"nodes_connected":       {func(o *Observation) { o.BrokenLinks = []*nodev1.Link{{To: "n2", Via: "n3"}} }},
		"disk_space":            {func(o *Observation) { o.Disk = "full" }, func(o *Observation) { o.DiskCap = "reached" }},
		"clocks_agree":          {func(o *Observation) { o.Clock = "ahead" }},
		"kinds_compatible":      {func(o *Observation) { o.Kinds = "misread" }},
		"zones_redundant":       {func(o *Observation) { o.State = zoned("a", "a", "b") }},
		"sinks_ready": {func(o *Observation) {
			o.Sinks = []sink.Status{{DefinitionInfo: &nodev1.DefinitionInfo{Problems: []string{"no secret"}}}}
		}},
	}
	for _, pre := range preconditions() {
		if reason := reasonOf(pre.problems(healthy())); reason != "" {
			t.Errorf("%s is not met though all is well: %s", pre.name, reason)
		}
		if len(broken[pre.name]) == 0 {
			t.Errorf("no test breaks %s", pre.name)
		}
	}
	for name, ways := range broken {
		for i, spoil := range ways {
			o := healthy()
			spoil(&o)
			for _, pre := range preconditions() {
				if reason := reasonOf(pre.problems(o)); (reason != "") != (pre.name == name) {
					t.Errorf("%s broken (%d): %s says %q", name, i, pre.name, reason)
				}
			}
		}
	}
}

// TestEveryPreconditionAlerts checks that the promtool tests of the alert rules cover every precondition that
// is not advisory.
func TestEveryPreconditionAlerts(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../../deploy/prometheus/rules_test.yml")
	if err != nil {
		t.Fatal(err)
	}
	for _, pre := range preconditions() {
		if pre.clause != advisory && !strings.Contains(string(text), ", precondition: "+pre.name+"}") {
			t.Errorf("no alert of %s is tested", pre.name)
		}
	}
}

func TestReasonsAreBounded(t *testing.T) {
	t.Parallel()
	o := healthy()
	o.Shards = nil
	for i := range uint32(100) {
		o.Shards = append(o.Shards, ObservedShard{Shard: i})
	}
	if reason := reasonOf(leadersKnown(o)); !strings.HasSuffix(reason, "and 95 more") {
		t.Errorf("reason %q", reason)
	}
}

// TestMergedViews checks that a precondition is unmet if any node finds it unmet, and then dates from the
// earliest such report. If all nodes find it met, it dates from the latest report.
func TestMergedViews(t *testing.T) {
	t.Parallel()
	at := func(second int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: second} }
	view := func(node string, second int64, reason string) *writv1.Guarantee {
		pre := &writv1.Precondition{Name: "disk_space", Met: reason == "", Since: at(second)}
		if reason != "" {
			pre.Reasons = []string{node + ": " + reason}
		}
		return &writv1.Guarantee{Nodes: []string{node}, Preconditions: []*writv1.Precondition{pre}}
	}
	for name, tt := range map[string]struct {
		views   []*writv1.Guarantee
		held    bool
		since   int64
		reasons int
	}{
		"all met":      {[]*writv1.Guarantee{view("a", 10, ""), view("b", 30, ""), view("c", 20, "")}, true, 30, 0},
		"one broken":   {[]*writv1.Guarantee{view("a", 10, ""), view("b", 30, "full"), view("c", 40, "")}, false, 30, 1},
		"two broken":   {[]*writv1.Guarantee{view("a", 50, "full"), view("b", 30, "full"), view("c", 60, "")}, false, 30, 2},
		"first broken": {[]*writv1.Guarantee{view("a", 5, "full"), view("b", 30, "")}, false, 5, 1},
	} {
		g := Merge(tt.views, nil, nil, time.Unix(99, 0))
		c := g.GetClauses()[3]
		if g.GetHeld() != tt.held || c.GetHeld() != tt.held || c.GetSince().GetSeconds() != tt.since || len(g.GetPreconditions()[0].GetReasons()) != tt.reasons {
			t.Errorf("%s: %v", name, g)
		}
	}
}

// TestSilentNodesAreNotVouchedFor checks that a precondition which each node evaluates for itself does not
// count as met while a node does not answer. Preconditions that look the same from every node still count as
// met.
func TestSilentNodesAreNotVouchedFor(t *testing.T) {
	t.Parallel()
	const now = 99
	view := func(node, broken string) *writv1.Guarantee {
		g := &writv1.Guarantee{Nodes: []string{node}}
		for _, pre := range preconditions() {
			g.Preconditions = append(g.Preconditions, &writv1.Precondition{Name: pre.name, Met: pre.name != broken, Since: &timestamppb.Timestamp{Seconds: 10}})
		}
		return g
	}
	broken := "disk_space"
	views := func() []*writv1.Guarantee { return []*writv1.Guarantee{view("n1", broken), view("n2", "")} }
	known := []string{"window_covers_retries", "leaders_known", "meta_group"}
	down := map[string]bool{}
	merged := func() *writv1.Guarantee {
		return Merge(views(), []string{"n3", "n4"}, func(node string) bool { return down[node] }, time.Unix(now, 0))
	}
	g := merged()
	if g.GetHeld() {
		t.Error("it is held though two nodes do not answer")
	}
	for _, pre := range g.GetPreconditions() {
		all, since := slices.Contains(known, pre.GetName()) || pre.GetName() == ZonesRedundant, int64(now)
		if all || pre.GetName() == "disk_space" { // n1 had already reported disk_space as unmet
			since = 10
		}
		if told := strings.Join(pre.GetReasons(), ", ") == "n3: no answer, n4: no answer"; pre.GetMet() != all || told == all || pre.GetSince().GetSeconds() != since {
			t.Errorf("%v", pre)
		}
		if unknown := !all && pre.GetName() != broken; pre.GetUnknown() != unknown {
			t.Errorf("to be unknown is not %v: %v", unknown, pre)
		}
	}
	for _, c := range g.GetClauses() {
		if c.GetName() == string(clauseScope) && (len(c.GetViolated()) > 0 || strings.Join(c.GetUnknown(), " ") != "effects_match_keys") {
			t.Errorf("silence is taken for a violation: %v", c)
		}
		if c.GetHeld() || strings.Count(strings.Join(c.GetEvidence(), "\n"), "n3: no answer") != 1 {
			t.Errorf("clause %v", c)
		}
	}
	down["n3"], down["n4"] = true, true
	for _, c := range merged().GetClauses() {
		if degraded := c.GetName() == string(clauseDegradation); c.GetHeld() == degraded {
			t.Errorf("with both down: clause %v", c)
		}
	}
	for _, broken = range []string{"leaders_known", "meta_group"} { // the asking node may itself be cut off
		for _, c := range merged().GetClauses() {
			if c.GetHeld() {
				t.Errorf("%s is not met, and both are down: clause %v", broken, c)
			}
		}
	}
}

func TestContractIsChecked(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		window, horizon time.Duration
		drift           string
	}{
		"nothing given":   {0, 0, ""},
		"the same":        {time.Hour, time.Minute, ""},
		"another window":  {2 * time.Hour, 0, "--window 2h0m0s"},
		"another horizon": {0, time.Second, "--retry-horizon 1s"},
	} {
		err := Drift(healthy().Contract, tt.window, tt.horizon)
		if (err == nil) != (tt.drift == "") || (err != nil && !strings.Contains(err.Error(), tt.drift)) {
			t.Errorf("%s: %v", name, err)
		}
	}
	registry, err := model.NewRegistry(account.Kinds()...)
	if err != nil {
		t.Fatal(err)
	}
	good := &nodev1.Contract{Window: int64(time.Hour), RetryHorizon: int64(time.Minute), WindowByKind: map[string]int64{"account": int64(2 * time.Hour)}}
	for name, tt := range map[string]struct {
		change func(*nodev1.Contract)
		want   string // "" if the contract is valid
	}{
		"good":                    {func(*nodev1.Contract) {}, ""},
		"the longest window":      {func(c *nodev1.Contract) { c.Window = int64(MaxWindow) }, ""},
		"a longer window":         {func(c *nodev1.Contract) { c.Window = math.MaxInt64 }, "the maximum is 87600h"},
		"negative window":         {func(c *nodev1.Contract) { c.Window = -1 }, "the minimum is 1s"},
		"negative horizon":        {func(c *nodev1.Contract) { c.RetryHorizon = -5 }, "must not be negative"},
		"horizon over all":        {func(c *nodev1.Contract) { c.RetryHorizon = math.MaxInt64 }, "late retry"},
		"negative window, a kind": {func(c *nodev1.Contract) { c.WindowByKind["account"] = -int64(time.Hour) }, "window of kind account is -1h"},
		"longer window of a kind": {func(c *nodev1.Contract) { c.WindowByKind["account"] = math.MaxInt64 }, "window of kind account"},
	} {
		c := proto.CloneOf(good)
		tt.change(c)
		err := CheckAmended(c, registry)
		if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestBrokenLinksAreNamed(t *testing.T) {
	t.Parallel()
	o := Observation{Shards: []ObservedShard{{Shard: 4, Leader: "n2"}, {Shard: 5, Leader: "n4"}}, BrokenLinks: []*nodev1.Link{
		{To: "n2", Port: nodev1.Link_GRPC, Via: "n3"}, {To: "n2", Port: nodev1.Link_RAFT, Via: "n3"}, {To: "n4", Port: nodev1.Link_GRPC},
	}}
	const want = "cannot reach n2 directly, and goes through n3; cannot reach the gRPC port of n4, directly or through another node, and n4 leads shard 5"
	if got := reasonOf(nodesConnected(o)); got != want {
		t.Errorf("got %q", got)
	}
}

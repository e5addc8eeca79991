package cli

import (
	"slices"
	"strings"
	"testing"
	"time"

	"writ/cmd/node/node"
	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
)

func TestClusterSplit(t *testing.T) { virtual.Test(t, testClusterSplit) }

func testClusterSplit(t *testing.T) {
	n := startNode(t, func(cfg *node.Config) { cfg.Shards = 2 })
	for _, step := range []struct {
		line string
		want []string
	}{
		{"cluster split", []string{"exit 2", "exactly one of"}},
		{"cluster split 0 --to 4", []string{"exit 2", "exactly one of"}},
		{"cluster split --auto yes", []string{"exit 2", "on or off"}},
		{"cluster split --max-rate 5", []string{"exit 2", "need --auto"}},
		{"cluster split 7", []string{"exit 1", "there is no shard 7"}},
		{"cluster split 0", []string{"exit 0", "shard 0 has split into 2 and 3", "has 3 shards"}},
		{"cluster split 0", []string{"exit 0", "has 3 shards"}},
		{"cluster split --to 2", []string{"exit 1", "cannot be merged"}},
		{"cluster split --to 4 --json", []string{"exit 0", `"shards": 4`, `"done": true`}},
		{"cluster split --auto on --max-size-mb 500", []string{"exit 0", "are on: above 500 MiB"}},
		{"cluster status", []string{"4 shards", "above 500 MiB", "4000-7fff"}},
		{"cluster split --auto off", []string{"exit 0", "are off"}},
		{"cluster split --cancel", []string{"exit 0", "no more splits"}},
	} {
		got := towards("--addr", n.Addresses().GRPC)(t, strings.Fields(step.line)...).String()
		for _, want := range step.want {
			if !strings.Contains(got, want) {
				t.Errorf("%s: want %q, got %s", step.line, want, got)
			}
		}
	}
}

// The meta group's leader loses its majority while it commits a split. The subcommand outlasts the election, or
// says that it does not know the outcome.
func TestSplitDuringAnElection(t *testing.T) {
	t.Parallel()
	for outage, want := range map[time.Duration]int{10 * time.Second: 0, time.Minute: exitcode.Unknown} {
		virtual.Run(t, outage.String(), func(t *testing.T) {
			secure(t)
			c := operate(t, 3, ownKinds)
			st, err := clusterAt(t, c.Addresses("n1").GRPC).Status(t.Context())
			noError(t, err)
			followers := slices.DeleteFunc([]string{"n1", "n2", "n3"}, func(name string) bool { return name == st.GetMetaLeader() })
			address, ended := c.Addresses(st.GetMetaLeader()).GRPC, make(chan result)
			for _, name := range followers {
				c.Kill(name)
			}
			go func() { ended <- call(t, "cluster", "split", "0", "--addr", address) }()
			<-time.After(outage)
			c.Restart(followers...)
			(<-ended).says(t, want)
		})
	}
}

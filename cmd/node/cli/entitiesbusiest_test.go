package cli

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"writ/test/helpers/virtual"
)

func TestBusiestEntitiesAndFailingHandlersAreListed(t *testing.T) {
	virtual.Test(t, func(t *testing.T) {
		secure(t)
		c := operate(t, 3, ownKinds)
		writ := func(node string, args ...string) result {
			return call(t, append(args, "--addr", c.Addresses(node).GRPC)...)
		}
		act := func(id string, key int, body string) result {
			return writ("n1", "submit", "--kind", "shop", "--id", id, "--key", fmt.Sprint(key), "--command", "writ.testing.v1.Act", "--json", body)
		}
		// Each node counts its own failures, and a new cluster moves its leaders in its first seconds.
		for i := range 15 {
			act("broken", i, `{"what": "panic"}`)
			<-time.After(2 * time.Second)
		}
		for i, id := range []string{"quiet", "popular", "popular", "popular"} {
			act(id, i, "{}").says(t, 0)
		}
		for _, node := range []string{"n1", "n2"} { // at least one of them must ask another node
			if got := writ(node, "entities", "busiest", "--limit", "1").String(); !strings.Contains(got, "popular") || strings.Contains(got, "quiet") {
				t.Errorf("%s lists: %s", node, got)
			}
		}
		writ("n1", "entities", "busiest", "--json").says(t, 0, "quiet", "handled")
		eventually(t, func() bool {
			return strings.Contains(writ("n1", "cluster", "status", "--json").String(), "handlers_failing")
		})
	})
}

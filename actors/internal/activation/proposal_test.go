package activation

import (
	"fmt"
	"strings"
	"testing"

	recordv1 "writ/proto/writ/record/v1"
)

func TestInvariantsOfProposals(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*activation){
		"<nil>":                      func(*activation) {},
		"1 to 2, after version 0":    func(a *activation) { a.committed.version = 0 },
		"of 1 versions leads from 2": func(a *activation) { a.queue.last.commit.FurtherVersions = 0 },
		"the current one is 6":       func(a *activation) { a.current.version++ },
		"overtaken":                  func(a *activation) { a.queue.push(&proposal{}) },
		"is not concluded":           func(a *activation) { a.queue.first.settled = true },
	} {
		a := &activation{committed: snapshot{version: 1}, current: snapshot{version: 5}}
		a.queue.push(&proposal{commit: &recordv1.Commit{BaseVersion: 1}, after: snapshot{version: 2}})
		a.queue.push(&proposal{settled: true}) // a barrier
		a.queue.push(&proposal{commit: &recordv1.Commit{BaseVersion: 2, FurtherVersions: 2}, after: a.current})
		a.shared.proposal = a.queue.last
		change(a)
		if got := fmt.Sprint(a.checkProposals()); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

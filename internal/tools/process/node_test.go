//go:build unix

package process

import (
	"strings"
	"testing"
)

func TestRunQuotesAFailedCommand(t *testing.T) {
	out, err := Run(t.Context(), Command{Args: []string{"sh", "-c", `cat; echo "$WHY" >&2; exit 3`}, Env: []string{"WHY=full"}, Input: strings.NewReader("disk ")})
	if out != "disk " || err == nil || !strings.HasSuffix(err.Error(), "exit status 3: disk full") {
		t.Errorf("got %q, %v", out, err)
	}
}

// A node that exits ends the wait for it. The error quotes its output, which here is the wrapped command line.
func TestNodeThatExits(t *testing.T) {
	template := Node{Wrapper: []string{"echo"}, Binary: "writ", Flags: []string{"--shards", "2"}}
	_, err := StartCluster(t.Context(), "shop", 2, template)
	for _, want := range []string{"exit status 0", "writ serve --id n1", "--initial-nodes n1,n2 --join 127.0.0.1:", "--shards 2"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q: %v", want, err)
		}
	}
}

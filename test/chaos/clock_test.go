package chaos

import (
	"net/http"
	"os"
	"strings"
	"testing"
)

// The released program has no fault points, no clock to set and no safeguards to
// switch off; the program with fault points has what is looked for.
func TestReleaseHasNoFaultPoints(t *testing.T) {
	beside(t)
	release, err := buildNode()
	must(t, err)
	faults, err := buildFaults()
	must(t, err)
	released, err := os.ReadFile(release)
	must(t, err)
	armed, err := os.ReadFile(faults)
	must(t, err)
	for _, text := range []string{
		"before-propose", "consumer-after-commit", "lease-loss", "injected fault", "fault point", "/debug/fault", "/debug/clock", "WRIT_FAULT", "WRIT_CLOCK",
	} {
		if strings.Contains(string(released), text) {
			t.Errorf("the released program has %q in it", text)
		}
		if !strings.Contains(string(armed), text) {
			t.Errorf("the program with fault points has no %q: it is looked for in vain", text)
		}
	}
	if strings.Contains(string(released), "WRIT_MUTANT") {
		t.Error("the released program has safeguards that can be switched off")
	}
	for binary, want := range map[string]int{release: http.StatusNotFound, faults: http.StatusOK} {
		r := prepare(t, ProcessConfig{Binary: binary, Nodes: []string{"n1"}})
		r.process.SetEnv("n1", "WRIT_CHAOS_NODE=n1") // "writ chaos" would refuse to start with it
		r.up("n1")
		for _, path := range []string{"/debug/fault?point=before-propose&action=none", "/debug/clock?offset=0s"} {
			res, err := http.Post("http://"+r.cluster.Addrs("n1").HTTP+path, "", nil)
			must(t, err)
			_ = res.Body.Close()
			if res.StatusCode != want {
				t.Errorf("POST %s: %s, want %d", path, res.Status, want)
			}
		}
	}
}

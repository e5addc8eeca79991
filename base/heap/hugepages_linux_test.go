//go:build !race

package heap

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// mappings returns the size of the process's mappings that get huge pages, and its resident memory.
func mappings(t *testing.T) (huge, resident int64) {
	t.Helper()
	text, err := os.ReadFile("/proc/self/smaps")
	if err != nil {
		t.Fatal(err)
	}
	var size, rss int64
	for line := range strings.Lines(string(text)) {
		_, _ = fmt.Sscanf(line, "Size: %d", &size) // most lines match neither
		_, _ = fmt.Sscanf(line, "Rss: %d", &rss)
		if flags, last := strings.CutPrefix(line, "VmFlags:"); last {
			resident += rss << 10
			if strings.Contains(flags, " hg") {
				huge += size << 10
			}
		}
	}
	return huge, resident
}

func TestHugePagesStayUntouchedUntilTheyAreNeeded(t *testing.T) {
	const size = 256 << 20
	if os.Getenv("WRIT_HEAP_CHILD") == "" { // a node begins with a small heap, and other tests leave a large one
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "WRIT_HEAP_CHILD=1")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	_, before := mappings(t)
	marked := markHuge(size)
	huge, after := mappings(t)
	if huge < int64(marked) || hugePagesOnRequest() && marked != size || after-before > size/8 {
		t.Errorf("%d MiB are marked, the kernel shows %d, and %d more are resident", marked>>20, huge>>20, (after-before)>>20)
	}
}

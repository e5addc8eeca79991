package chaos

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// One backup is restored twice, and a backup of the second cluster once more while it is paused. The sink gets
// the event that waited under its original id, as the report has announced, and new events under new ids.
func TestProcessRestoreTwice(t *testing.T) {
	beside(t)
	ctx, in := within(t, 5*time.Minute), newInbox(t)
	old, archive := in.original(t, 1), t.TempDir()
	file := filepath.Join(t.TempDir(), "sources.json")
	must(t, os.WriteFile(file, []byte(`{"shop": {"webhook": {"secret": "secret:who", "retry_horizon": "1h"}, "routes": {"*": "ignore"}}}`), 0o600))
	old.succeeds("sources", "set", "-f", file, "--addr", old.addr())
	old.succeeds("sinks", "pause", "hook", "--addr", old.addr())
	old.deposit(ctx, "x", "1", 1)
	old.backUp(archive)
	old.succeeds("sinks", "resume", "hook", "--addr", old.addr())
	old.audit()

	epoch := uint64(1)
	for _, name := range []string{"one", "two", "three"} {
		r := in.cluster(t, name, 1)
		report := r.fillDirectory(name+"-0", "backup", "restore", "--from", archive)
		r.up(name + "-0")
		if name == "two" {
			archive = t.TempDir()
			r.backUp(archive)
		}
		r.refuses("takes no commands", "submit", "--addr", r.addr(), "--timeout", "2s", "--entity", "account/x", "--key", "2", "--command", "Deposit", "--data", "{}")
		if text := r.succeeds("cluster", "resume", "--addr", r.addr()); !strings.Contains(text, "sinks resumed: none; sources resumed: shop") {
			t.Errorf("%s: an operator had paused the sink, the restore the source: %s", name, text)
		}
		r.deposit(ctx, "x", "2", 1)
		r.succeeds("sinks", "resume", "hook", "--addr", r.addr())
		r.audit()
		if repeated, fresh, err := in.compare(name, report.Epoch); repeated != 1 || report.Sinks["hook"] != 1 || fresh != 1 || err != nil || report.Epoch <= epoch {
			t.Errorf("%s: %d old and %d new events, epoch %d after %d: %v", name, repeated, fresh, report.Epoch, epoch, err)
		}
		epoch = report.Epoch
	}
}

func (r *rig) backUp(to string) {
	r.t.Helper()
	r.succeeds("backup", "create", "--unencrypted", "--to", to, "--share", "100", "--addr", r.addr())
}

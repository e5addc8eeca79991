package persistence_test

import (
	"os"
	"os/exec"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"writ/persistence"
)

// A full disk at any write of a migration changes nothing, and does not pass for damage. The test runs in a process of its
// own, because it limits the size of that process's files.
func TestMigrationOnAFullDisk(t *testing.T) {
	t.Parallel()
	const child = "WRIT_TEST_LIMITS_FILES"
	if os.Getenv(child) == "" {
		run := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		run.Env = append(os.Environ(), child+"=1")
		if out, err := run.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	var unlimited unix.Rlimit
	noError(t, unix.Getrlimit(unix.RLIMIT_FSIZE, &unlimited))
	for _, name := range []string{"format3.shard", "format8.shard"} {
		f, old := frozenFiles(t)[name], readFrozen(t, name)
		cfg := f.place(t)
		cfg.ExtentBytes = 8 << 10 // many transactions
		for free := uint64(0); ; free += 4<<10 + free/32 {
			noError(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: free, Max: unlimited.Max}))
			s, err := persistence.Open(cfg)
			noError(t, unix.Setrlimit(unix.RLIMIT_FSIZE, &unlimited))
			if err == nil && free > 0 {
				f.compare(t, s)
				noError(t, s.Close())
				break
			}
			if err == nil || isCorruption(err) {
				t.Fatalf("%s, with %d bytes free: %v", name, free, err)
			}
			wantUnchanged(t, cfg.Path, old, "a limit of "+strconv.FormatUint(free, 10))
		}
	}
}

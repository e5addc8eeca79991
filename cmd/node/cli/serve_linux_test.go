//go:build !portable && !cgo

package cli

import (
	"context"
	"runtime"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"writ/actors/account"
	"writ/base/system"
)

func TestServeTunesItsProcess(t *testing.T) {
	t.Setenv("GOMAXPROCS", "")
	const kernelDefault = 50 * time.Microsecond
	if _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(kernelDefault), 0); errno != 0 {
		t.Fatal(errno)
	}
	defer runtime.SetDefaultGOMAXPROCS()
	system.AllowForSyncs()
	threads := runtime.GOMAXPROCS(0)
	runtime.SetDefaultGOMAXPROCS()
	ctx, cancel := context.WithCancel(t.Context())
	cancel() // the process is set up before the node starts
	var logs locked
	const free = "127.0.0.1:0"
	_ = run(ctx, []string{
		"serve", "--id", "n1", "--cluster", "shop", "--dir", t.TempDir(), "--grpc", free, "--http", free, "--gossip", free, "--raft", free,
	}, account.Kinds(), streams{out: &logs, err: &logs})
	if slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0); time.Duration(slack) != time.Millisecond {
		t.Errorf("the timer slack is %d ns, error %v\n%v", slack, err, &logs)
	}
	if got := runtime.GOMAXPROCS(0); got != threads {
		t.Errorf("GOMAXPROCS is %d, want %d", got, threads)
	}
}

//go:build !portable

package system

import (
	"cmp"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// kernelSlack is Linux's default timer slack.
	kernelSlack = 50 * time.Microsecond
	// timerSlack equals the resolution of Go's timers on an idle CPU.
	timerSlack = time.Millisecond
)

// CoalesceTimers lets the kernel end the sleeps of this process up to a millisecond late. After each disk sync,
// Go's monitor thread polls every 20 µs for some milliseconds, and on a node that syncs all the time those
// wake-ups take more CPU time than the syncs.
//
// It keeps a slack that the operator has chosen, for example with systemd's TimerSlackNSec. A binary that uses
// cgo needs the capability CAP_SYS_NICE.
//
// Hiding the sync from Go's scheduler would also end the polling, but a disk that hangs would then stop the whole node
// at the next garbage collection.
func CoalesceTimers() error {
	slack, err := unix.PrctlRetInt(unix.PR_GET_TIMERSLACK, 0, 0, 0, 0)
	if err != nil || time.Duration(slack) != kernelSlack {
		return os.NewSyscallError("prctl", err)
	}
	switch _, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, unix.PR_SET_TIMERSLACK, uintptr(timerSlack), 0); errno { //nolint:exhaustive // all others are failures
	case 0:
		return nil
	case syscall.ENOTSUP: // with cgo, Go does not know all threads
		return setSlackInProc()
	default:
		return os.NewSyscallError("prctl", errno)
	}
}

// setSlackInProc sets the timer slack of the existing threads, from which new ones inherit it.
func setSlackInProc() error {
	threads, err := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		err = cmp.Or(err, os.WriteFile("/proc/"+thread.Name()+"/timerslack_ns", strconv.AppendInt(nil, int64(timerSlack), 10), 0))
	}
	return err
}

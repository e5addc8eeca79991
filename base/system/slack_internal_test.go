//go:build linux && !portable && !cgo

package system

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// prctl calls prctl on every thread, including Go's monitor thread. The runtime ends the process if their results differ.
func prctl(t *testing.T, option uintptr, value time.Duration) time.Duration {
	t.Helper()
	result, _, errno := syscall.AllThreadsSyscall(unix.SYS_PRCTL, option, uintptr(value), 0)
	if errno != 0 {
		t.Fatal(errno)
	}
	return time.Duration(result)
}

func TestCoalesceTimers(t *testing.T) {
	const chosen = 7 * time.Microsecond
	for _, c := range []struct {
		name         string
		set          func() error
		before, want time.Duration
	}{
		{"default", CoalesceTimers, kernelSlack, timerSlack},
		{"chosen by the operator", CoalesceTimers, chosen, chosen},
		{"as with cgo", setSlackInProc, kernelSlack, timerSlack},
	} {
		t.Run(c.name, func(t *testing.T) {
			prctl(t, unix.PR_SET_TIMERSLACK, c.before)
			defer prctl(t, unix.PR_SET_TIMERSLACK, kernelSlack)
			if err := c.set(); errors.Is(err, fs.ErrPermission) {
				t.Skip("needs CAP_SYS_NICE")
			} else if err != nil {
				t.Fatal(err)
			}
			if got := prctl(t, unix.PR_GET_TIMERSLACK, 0); got != c.want {
				t.Errorf("the slack is %v, want %v", got, c.want)
			}
		})
	}
}

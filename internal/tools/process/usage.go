package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// CPUTime returns the CPU time of a process on Linux. It adds up the threads, whose times are more precise than that of
// the process.
func CPUTime(pid int) (sum time.Duration, _ error) {
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
	for _, file := range files {
		text, readErr := os.ReadFile(file)
		var nanos int64
		_, scanErr := fmt.Sscan(string(text), &nanos)
		sum, err = sum+time.Duration(nanos), errors.Join(err, readErr, scanErr)
	}
	return sum, err
}

// Stat reads a number from one of a process's files in /proc, such as the field VmHWM of the file status.
func Stat(pid int, file, field string) (float64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	if err != nil {
		return 0, err
	}
	var value float64
	_, rest, _ := strings.Cut(string(text), "\n"+field+":")
	_, err = fmt.Sscan(rest, &value)
	return value, err
}

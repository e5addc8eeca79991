package system_test

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/windows"

	"writ/base/system"
)

func TestALockThatIsReleasedLateIsTaken(t *testing.T) {
	t.Parallel()
	var files [2]*os.File
	path := filepath.Join(t.TempDir(), "lock")
	for i := range files {
		f, err := os.Create(path)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = f.Close() })
		files[i] = f
	}
	if locked, err := system.TryLock(files[0]); !locked {
		t.Fatal("the first lock is refused:", err)
	}
	locked, err := system.AwaitLock(func() (bool, error) {
		defer func() { _ = files[0].Close() }()
		return system.TryLock(files[1])
	})
	if !locked {
		t.Error("the second lock is refused:", err)
	}
}

func TestErrorsOfTheDeviceAreDiskFaults(t *testing.T) {
	t.Parallel()
	for number, want := range map[windows.Errno]bool{windows.ERROR_CRC: true, windows.ERROR_WRITE_PROTECT: true, windows.ERROR_ACCESS_DENIED: false} {
		if got := system.IsDiskFault(&os.PathError{Err: number}); got != want {
			t.Errorf("%v is a disk fault: %t", number, got)
		}
	}
}

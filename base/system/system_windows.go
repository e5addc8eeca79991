package system

import (
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"
)

// These constants are described in unix.go. Go's own errors, such as syscall.ECONNRESET, never occur on Windows.
const (
	ErrAddrInUse     = windows.WSAEADDRINUSE
	ErrConnReset     = windows.WSAECONNRESET
	ErrReadOnly      = windows.ERROR_WRITE_PROTECT
	MapExtendsFile   = true
	RenamesOpenFiles = false
)

// Check returns nil, because nodes can run on this system for development.
func Check() error { return nil }

// CheckServer returns an error for a subcommand that needs signals and synced directories.
func CheckServer(subcommand string) error {
	return fmt.Errorf("\"writ %s\" does not run on Windows: run it in WSL 2, the Windows Subsystem for Linux, or develop with \"writ dev\"", subcommand)
}

// IsDiskFull reports whether a write has failed for lack of disk space or quota.
func IsDiskFull(err error) bool {
	return errors.Is(err, windows.ERROR_DISK_FULL) || errors.Is(err, windows.ERROR_HANDLE_DISK_FULL) || errors.Is(err, windows.ERROR_DISK_QUOTA_EXCEEDED)
}

// IsDiskFault reports whether an operation has failed because of the device, or because that has become read-only.
func IsDiskFault(err error) bool {
	number, _ := errors.AsType[windows.Errno](err)
	return slices.Contains([]windows.Errno{
		windows.ERROR_CRC, windows.ERROR_READ_FAULT, windows.ERROR_WRITE_FAULT, windows.ERROR_IO_DEVICE,
		windows.ERROR_DEVICE_HARDWARE_ERROR, windows.ERROR_DISK_OPERATION_FAILED, ErrReadOnly,
	}, number)
}

// TryLock takes an exclusive lock on a file, and returns false if another process holds it. The lock is
// released when the file is closed or the process exits.
func TryLock(f *os.File) (bool, error) {
	// Windows refuses other handles' reads of a locked range, so lock a byte that no file reaches. bbolt locks the last
	// possible byte, and two locks must not overlap even if they use one handle.
	at := &windows.Overlapped{OffsetHigh: math.MaxInt32}
	err := windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, at)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}

// Space returns the number of bytes that this process can still use on the volume that holds a directory, and the total
// size of that volume.
func Space(dir string) (free, total uint64, err error) {
	name, err := windows.UTF16PtrFromString(dir + `\`) // the root of a network share needs the backslash
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(name, &free, &total, nil)
	}
	if err != nil {
		return 0, 0, fmt.Errorf("space of the disk that holds %s: %w", dir, err)
	}
	return free, total, nil
}

// OpenForMap opens an existing file for reading, writing and mapping. The file becomes sparse, so that the part which
// only the map adds takes no disk space.
func OpenForMap(path string) (f *os.File, err error) {
	err = WhileShared(func() (err error) {
		f, err = os.OpenFile(path, os.O_RDWR, 0)
		return err
	})
	if err == nil {
		var returned uint32
		_ = windows.DeviceIoControl(windows.Handle(f.Fd()), windows.FSCTL_SET_SPARSE, nil, 0, nil, 0, &returned, nil) // FAT has no sparse files
	}
	return f, err
}

// Map maps the first size bytes of a file into memory. The mapping is shared, so writes to it survive a crash
// of the process.
func Map(f *os.File, size int) ([]byte, error) {
	mapping, err := windows.CreateFileMapping(windows.Handle(f.Fd()), nil, windows.PAGE_READWRITE, 0, 0, nil)
	if err != nil {
		return nil, os.NewSyscallError("CreateFileMapping", err)
	}
	defer func() { _ = windows.CloseHandle(mapping) }() // the view keeps the mapping alive
	at, err := windows.MapViewOfFile(mapping, windows.FILE_MAP_WRITE, 0, 0, uintptr(size))
	if err != nil {
		return nil, os.NewSyscallError("MapViewOfFile", err)
	}
	return unsafe.Slice((*byte)(unsafe.Add(nil, at)), size), nil
}

// Unmap releases the result of [Map]. Until then, the file cannot be shortened or deleted.
func Unmap(mapped []byte) error { return windows.UnmapViewOfFile(uintptr(unsafe.Pointer(&mapped[0]))) }

// WhileShared repeats an operation for up to two seconds while Windows refuses it because of another handle. Virus
// scanners and indexers open each new file for a moment.
func WhileShared(operation func() error) (err error) {
	repeatBriefly(func() bool {
		err = operation()
		return errors.Is(err, windows.ERROR_SHARING_VIOLATION) || errors.Is(err, windows.ERROR_ACCESS_DENIED)
	})
	return err
}

// AwaitLock repeats an attempt to take a lock for up to two seconds, because Windows may release the locks of a killed
// process only after that has ended.
func AwaitLock(try func() (bool, error)) (locked bool, err error) {
	repeatBriefly(func() bool {
		locked, err = try()
		return !locked && err == nil
	})
	return locked, err
}

// repeatBriefly calls attempt until it returns false, or two seconds have passed.
func repeatBriefly(attempt func() (again bool)) {
	const repeats, pause = 100, 20 * time.Millisecond
	for i := 0; attempt() && i < repeats; i++ {
		<-time.After(pause)
	}
}

// ProcessorTime returns the user and system CPU time that this process has used.
func ProcessorTime() time.Duration {
	var created, exited, kernel, user windows.Filetime
	_ = windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user) // fails only for a wrong handle
	return durationOf(kernel) + durationOf(user)
}

func durationOf(t windows.Filetime) time.Duration {
	return (time.Duration(t.HighDateTime)<<32 | time.Duration(t.LowDateTime)) * 100 * time.Nanosecond
}

// OpenFilesMax returns a large number, because Windows has no such limit.
func OpenFilesMax() int { return math.MaxInt32 }

// RestrictToOwner lets only the current user use a file, or a directory and what is created in it. They would otherwise
// inherit the permissions of their parent, whatever their mode.
func RestrictToOwner(path string) error {
	user, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return err
	}
	descriptor, err := windows.SecurityDescriptorFromString("D:P(A;OICI;FA;;;" + user.User.Sid.String() + ")")
	if err != nil {
		return err
	}
	list, _, err := descriptor.DACL()
	if err != nil {
		return err
	}
	const replace = windows.DACL_SECURITY_INFORMATION | windows.PROTECTED_DACL_SECURITY_INFORMATION
	if err := windows.SetNamedSecurityInfo(path, windows.SE_FILE_OBJECT, replace, nil, nil, list, nil); err != nil {
		return fmt.Errorf("restrict %s to its owner: %w", path, err)
	}
	return nil
}

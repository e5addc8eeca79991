package system

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"
	"unsafe"

	"golang.org/x/sys/windows"

	"writ/base/syncutil"
)

// killWithin limits the wait for killed processes, which hold their ports and files until they have ended.
const killWithin = 5 * time.Second

// RunGroup runs cmd in a job object and in a new process group, because a wrapper such as "go run" or npm does not end its
// children. The group gets Ctrl-Break when cmd's context ends. Once cmd has exited, the other processes have
// cmd.WaitDelay to exit too, and are then killed. They are killed at once if cmd has exited by itself, if there is no
// console to carry Ctrl-Break, or if this process ends.
func RunGroup(ctx context.Context, cmd *exec.Cmd) error {
	j, err := newJob()
	if err != nil {
		return fmt.Errorf("create a job object: %w", err)
	}
	defer j.close()
	// The process starts suspended, so that it has no children before it is in the job.
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: windows.CREATE_SUSPENDED | windows.CREATE_NEW_PROCESS_GROUP}
	var grace time.Duration
	cmd.Cancel = func() error {
		if windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(cmd.Process.Pid)) != nil {
			return j.kill()
		}
		grace = cmd.WaitDelay
		return nil
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if err := j.adopt(cmd); err != nil {
		return errors.Join(fmt.Errorf("put the process into a job object: %w", err), cmd.Process.Kill(), cmd.Wait())
	}
	err = cmd.Wait()
	ctx = context.WithoutCancel(ctx)
	j.awaitEmpty(ctx, grace)
	_ = j.kill() // closing the job tries again
	j.awaitEmpty(ctx, killWithin)
	return err
}

// job is a job object whose processes are killed when it is closed.
type job windows.Handle

func newJob() (job, error) {
	handle, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return 0, err
	}
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE
	_, err = windows.SetInformationJobObject(handle, windows.JobObjectExtendedLimitInformation, uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	if err != nil {
		return 0, errors.Join(err, windows.CloseHandle(handle))
	}
	return job(handle), nil
}

func (j job) kill() error { return windows.TerminateJobObject(windows.Handle(j), 1) }

func (j job) close() { _ = windows.CloseHandle(windows.Handle(j)) } // fails only for a wrong handle

// adopt puts a suspended process into the job, and lets it run.
func (j job) adopt(cmd *exec.Cmd) (err error) {
	ended := cmd.Process.WithHandle(func(process uintptr) {
		err = windows.AssignProcessToJobObject(windows.Handle(j), windows.Handle(process))
	})
	if err = errors.Join(err, ended); err != nil {
		return err
	}
	return resume(uint32(cmd.Process.Pid))
}

// resume starts the threads of a suspended process. Package exec does not keep the handle of the first one.
func resume(pid uint32) error {
	threads, err := windows.CreateToolhelp32Snapshot(windows.TH32CS_SNAPTHREAD, 0)
	if err != nil {
		return err
	}
	defer func() { _ = windows.CloseHandle(threads) }()
	entry := windows.ThreadEntry32{Size: uint32(unsafe.Sizeof(windows.ThreadEntry32{}))}
	for err = windows.Thread32First(threads, &entry); err == nil; err = windows.Thread32Next(threads, &entry) {
		if entry.OwnerProcessID != pid {
			continue
		}
		thread, err := windows.OpenThread(windows.THREAD_SUSPEND_RESUME, false, entry.ThreadID)
		if err != nil {
			return err
		}
		_, err = windows.ResumeThread(thread)
		if err = errors.Join(err, windows.CloseHandle(thread)); err != nil {
			return err
		}
	}
	if errors.Is(err, windows.ERROR_NO_MORE_FILES) {
		return nil
	}
	return err
}

// awaitEmpty waits until the job's processes have ended, or the time is over.
func (j job) awaitEmpty(ctx context.Context, limit time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for j.hasProcesses() {
		if !syncutil.Sleep(ctx, 10*time.Millisecond) {
			return
		}
	}
}

func (j job) hasProcesses() bool {
	var accounting struct { // JOBOBJECT_BASIC_ACCOUNTING_INFORMATION
		_      [4]int64
		_      [2]uint32
		active uint32
		_      uint32
	}
	err := windows.QueryInformationJobObject(windows.Handle(j), windows.JobObjectBasicAccountingInformation, uintptr(unsafe.Pointer(&accounting)), uint32(unsafe.Sizeof(accounting)), nil)
	return err == nil && accounting.active > 0
}

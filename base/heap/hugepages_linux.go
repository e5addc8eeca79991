package heap

import (
	"bytes"
	"os"
	"strings"
	"syscall"
)

// hugePagesOnRequest reports whether the kernel gives huge pages only to those who ask, and the operator allows them.
func hugePagesOnRequest() bool {
	mode, _ := os.ReadFile("/sys/kernel/mm/transparent_hugepage/enabled") // a kernel without the file has none
	return bytes.Contains(mode, []byte("[madvise]")) && !strings.Contains(os.Getenv("GODEBUG"), "disablethp=1")
}

func requestHugePages(block []byte) error {
	return os.NewSyscallError("madvise", syscall.Madvise(block, syscall.MADV_HUGEPAGE))
}

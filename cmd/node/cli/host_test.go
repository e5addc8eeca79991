package cli

import (
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"writ/internal/tools/process"
	"writ/internal/tools/process/processtest"
)

// As in a container: calls come to another address than 127.0.0.1, and open files are few.
func TestDevOnANarrowHost(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("SKIP: it needs /proc, and a second loopback address")
	}
	const files = 256
	port, _ := strconv.Atoi(freePorts(t))
	at := func(offset int) string { return "127.0.0.2:" + strconv.Itoa(port+offset) }
	log := filepath.Join(t.TempDir(), "log")
	dev, err := process.Start(process.Command{Log: log, Args: []string{
		"sh", "-c", `ulimit -n $0 && exec "$@"`, strconv.Itoa(files),
		processtest.Binary(t), "dev", "--public", "--verbose", "--nodes", "1", "--dir", t.TempDir(), "--base-port", strconv.Itoa(port),
	}})
	noError(t, err)
	t.Cleanup(dev.Kill)
	call(t, "health", "--http", at(1), "--wait", "60s").says(t, 0)
	// Silent connections time out, so the open files are counted after each new one.
	peak := 0
	flood := func(address, greeting string) {
		for range files {
			conn, err := net.Dial("tcp", address)
			noError(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			_, _ = conn.Write([]byte(greeting))
			_, _ = conn.Read(make([]byte, 1)) // it is answered or turned away
			open, err := os.ReadDir("/proc/" + strconv.Itoa(dev.PID()) + "/fd")
			noError(t, err)
			peak = max(peak, len(open))
		}
	}
	flood(at(1), "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n")
	call(t, "read", "--addr", at(0), "--kind", "account", "--id", "a").says(t, 0)
	flood(at(0), "PRI * HTTP/2.0\r\n")
	text := process.Output(log, 10_000)
	if peak > files*7/8 || !strings.Contains(text, "ulimit -n") || strings.Contains(text, "too many open files") {
		t.Errorf("up to %d files were open, and it logs:\n%s", peak, text)
	}
}

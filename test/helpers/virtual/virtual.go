// Package virtual runs a test of real nodes in virtual time, on a network in memory. Waiting for an election
// or a window then takes no time, and a busy machine cannot cause a timeout or a change of leader.
//
// Such a test must open its sockets through base/socket, or use [NewServer], [DialGRPC] and
// http.DefaultClient. It cannot call t.Run or t.Parallel; a parent test can call [Run] instead.
package virtual

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"writ/base/socket"
	"writ/base/system"
)

const (
	// childVariable is set in the process that runs the test.
	childVariable = "VIRTUAL_TEST"
	// exitSkipped is the exit status of a process whose test was skipped.
	exitSkipped = 77
	// hangTimeout is real time. Virtual time stops while a goroutine spins, or waits for a mutex or for a
	// real socket. The longest test needs a minute of CPU time, and shares the machine with dozens of processes.
	hangTimeout = 10 * time.Minute
)

// Test runs f in virtual time, in parallel with other tests. It uses a process of its own, because the
// network is global, and because libraries keep goroutines and pools that must not pass between bubbles.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	if os.Getenv(childVariable) != "" {
		runInBubble(t, f)
	}
	t.Parallel()
	var pattern []string
	for name := range strings.SplitSeq(t.Name(), "/") {
		pattern = append(pattern, "^"+regexp.QuoteMeta(name)+"$")
	}
	// The child has its own timeout, so that it also ends if this process is killed.
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.timeout="+hangTimeout.String(),
		"-test.short="+strconv.FormatBool(testing.Short()), "-test.run="+strings.Join(pattern, "/"))
	// One thread is the cheapest way to run a bubble.
	child.Env = append(os.Environ(), childVariable+"=1", "GOMAXPROCS=1", "TMPDIR="+TempDir(t))
	output, err := child.CombinedOutput()
	switch {
	case child.ProcessState.ExitCode() == exitSkipped:
		t.Skipf("%s", output)
	case err != nil || strings.Contains(string(output), "WARNING: DATA RACE"):
		t.Fatalf("%s\nthe process of %s failed: %v", output, t.Name(), err) // last, where a cut log keeps it
	case !strings.HasSuffix(string(output), passed):
		t.Fatalf("the test did not run in its process:\n%s", output)
	}
	t.Logf("%sand used %v of CPU time", output, (child.ProcessState.UserTime() + child.ProcessState.SystemTime()).Round(time.Millisecond))
}

// Run runs f as a subtest in virtual time.
func Run(t *testing.T, name string, f func(*testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Test(t, f) })
}

// passed ends the output of a process whose test has passed.
const passed = "passed in virtual time\n"

// runInBubble runs f and its cleanups, and exits. It cannot return, because libraries leave goroutines in
// the bubble.
func runInBubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		socket.Replace(NewNetwork())
		http.DefaultTransport = &http.Transport{DialContext: socket.DialHTTP}
		returned := false
		t.Cleanup(func() {
			switch {
			case t.Skipped():
				os.Exit(exitSkipped)
			case t.Failed():
				os.Exit(1)
			case returned: // otherwise f has panicked, and package testing is about to report that
				_, _ = os.Stdout.WriteString(passed)
				os.Exit(0)
			}
		})
		f(t)
		returned = true
	})
}

// TempDir is like t.TempDir, but prefers a file system in memory, because a sync takes no virtual time.
func TempDir(t *testing.T) string {
	t.Helper()
	const inMemory, needed = "/dev/shm", 4 << 30
	if free, _, err := system.Space(inMemory); err == nil && free > needed {
		if dir, err := os.MkdirTemp(inMemory, "writ-test-"); err == nil { //nolint:usetesting // not the default place
			t.Cleanup(func() { _ = os.RemoveAll(dir) })
			return dir
		}
	}
	return t.TempDir()
}

// NewServer is like httptest.NewServer, and works in virtual time as well as in real time.
func NewServer(handler http.Handler) *httptest.Server {
	listener, err := socket.Listen("127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	s := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	s.Start()
	return s
}

// DialGRPC returns a connection without TLS, which works in virtual time as well as in real time.
func DialGRPC(address string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		append(options, grpc.WithContextDialer(socket.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()))...)
}

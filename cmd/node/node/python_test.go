package node_test

import (
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestPythonExample runs the client of examples/python as its first lines say.
func TestPythonExample(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	python := findPython(t)
	if python == "" {
		t.Skip("no python3 imports grpc")
	}
	plugin, err := exec.LookPath("grpc_python_plugin")
	if err != nil {
		t.Skip("protoc's gRPC plugin is missing (Debian: protobuf-compiler-grpc)")
	}
	code := t.TempDir()
	protoc := exec.CommandContext(t.Context(), "protoc", "-I", "../../../proto", "--python_out="+code, "--grpc_out="+code, "--plugin=protoc-gen-grpc="+plugin,
		"google/rpc/status.proto", "writ/v1/entity.proto", "writ/account/v1/account.proto")
	if out, err := protoc.CombinedOutput(); err != nil {
		t.Fatalf("protoc: %v: %s", err, out)
	}
	c := newCluster(t, 1, nil)
	addr, issued := c.nodes["n1"].Addresses().GRPC, time.Now().Format(time.RFC3339)
	for _, step := range []struct{ key, addr, want string }{
		{"order-1", addr, "executed: 500 EUR\n"},
		{"order-1", addr, "replayed: 500 EUR\n"},
		{"order-2", loseFirstAnswer(t, addr), "replayed: 1000 EUR\n"},
	} {
		deposit := exec.CommandContext(t.Context(), python, "../../../examples/python/deposit.py", step.key, step.addr, issued)
		deposit.Env = append(os.Environ(), "PYTHONPATH="+code, "PYTHONDONTWRITEBYTECODE=1")
		if out, err := deposit.CombinedOutput(); err != nil || string(out) != step.want {
			t.Errorf("%v: %q, want %q", err, out, step.want)
		}
	}
}

// findPython is a Python that can import grpc, "" if there is none. Debian's comes
// with the packages python3-grpcio and python3-protobuf.
func findPython(t *testing.T) string {
	t.Helper()
	for _, python := range []string{"/usr/bin/python3", "python3"} {
		if exec.CommandContext(t.Context(), python, "-c", "import grpc, google.protobuf.message_factory").Run() == nil {
			return python
		}
	}
	t.Log("SKIP python: no python3 imports grpc (Debian: python3-grpcio, python3-protobuf)")
	return ""
}

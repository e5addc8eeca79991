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
	if exec.CommandContext(t.Context(), "python3", "-c", "import grpc_tools").Run() != nil {
		t.Skip(`grpcio-tools is not installed: run "scripts/install-tool python"`)
	}
	code := t.TempDir()
	protoc := exec.CommandContext(t.Context(), "python3", "-m", "grpc_tools.protoc", "-I", "../../../proto", "--python_out="+code, "--grpc_python_out="+code,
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
		deposit := exec.CommandContext(t.Context(), "python3", "../../../examples/python/deposit.py", step.key, step.addr, issued)
		deposit.Env = append(os.Environ(), "PYTHONPATH="+code, "PYTHONDONTWRITEBYTECODE=1")
		if out, err := deposit.CombinedOutput(); err != nil || string(out) != step.want {
			t.Errorf("%v: %q, want %q", err, out, step.want)
		}
	}
}

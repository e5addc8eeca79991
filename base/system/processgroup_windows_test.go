package system

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"testing"
	"time"
)

const roleVariable = "WRIT_TEST_ROLE"

// TestMain lets the test's binary play a wrapper that does not end its child, and that child.
func TestMain(m *testing.M) {
	switch os.Getenv(roleVariable) {
	case "wrapper":
		child := play(context.Background(), "child")
		child.Stdout = os.Stdout
		_ = child.Run()
	case "child":
		signal.Notify(make(chan os.Signal, 1), os.Interrupt) // ignore Ctrl-Break
		fmt.Println("started")
		<-time.After(time.Minute)
		fmt.Println("survived")
	default:
		os.Exit(m.Run())
	}
}

func play(ctx context.Context, role string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, os.Args[0])
	cmd.Env = append(os.Environ(), roleVariable+"="+role)
	return cmd
}

func TestRunEndsTheWorkerBehindAWrapper(t *testing.T) {
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.Close() }()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cmd := play(ctx, "wrapper")
	cmd.Stdout, cmd.WaitDelay = w, 100*time.Millisecond
	go func() { _, _ = RunGroup(ctx, cmd), w.Close() }()
	output := bufio.NewReader(r)
	if _, err := output.ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	cancel()
	// The pipe ends when the last process of the job has exited.
	if rest, err := io.ReadAll(output); err != nil || len(rest) > 0 {
		t.Errorf("the child wrote %q: %v", rest, err)
	}
}

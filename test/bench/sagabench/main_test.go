package main

import (
	"os"
	"runtime"
	"testing"
)

func TestMain(m *testing.M) {
	if os.Getenv(roleVariable) != "" {
		main()
		return
	}
	m.Run()
}

func TestOrdersRunInAWorker(t *testing.T) {
	if testing.Short() || runtime.GOOS != "linux" {
		t.Skip("it starts processes, and reads /proc")
	}
	if err := run(t.Context(), "worker", options{rounds: 1, orders: 50, nodes: 1, callers: 16}, t.Output()); err != nil {
		t.Fatal(err)
	}
}

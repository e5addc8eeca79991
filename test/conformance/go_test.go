package conformance

import (
	"context"
	"testing"

	"writ/actors/worker"
)

func TestGoWorker(t *testing.T) {
	if testing.Short() {
		t.Skip("starts a cluster")
	}
	Run(t, Worker{
		Manifest: func(t *testing.T) []byte {
			t.Helper()
			line, err := App().Manifest()
			if err != nil {
				t.Fatal(err)
			}
			return line
		},
		Start: func(t *testing.T, url string) func() {
			t.Helper()
			ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
			done := make(chan error, 1)
			go func() { done <- worker.Run(ctx, worker.Config{URLs: []string{url}}, App()) }()
			return func() {
				cancel()
				if err := <-done; err != nil {
					t.Error(err)
				}
			}
		},
	})
}

package main

import (
	"os"
	"strings"
	"testing"
)

// TestMain is the program when the demo starts it with a subcommand.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && !strings.HasPrefix(os.Args[1], "-") {
		main()
	}
	m.Run()
}

// The demo fails unless processor, database, topic and mailbox hold what they should.
func TestCheckout(t *testing.T) {
	if testing.Short() {
		t.Skip("slow")
	}
	t.Parallel()
	demo(t.Context(), t)
}

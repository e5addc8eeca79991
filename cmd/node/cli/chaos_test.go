package cli

import "testing"

func TestChaosDoesNotStart(t *testing.T) {
	t.Parallel()
	call(t, "chaos", "--check", "").says(t, 2, "--check is empty")
	call(t, "chaos", "--load", " ").says(t, 2, "--load is empty")
	call(t, "chaos", "--file", "").says(t, 2, "--file")
	call(t, "chaos", "--file", "orders.CSV").says(t, 2, "--load 'writ submit")
	expectOutput(t, call(t, "chaos", "--load", "true", "--json"), 1, `"ok": false`) // a test does not own its process
}

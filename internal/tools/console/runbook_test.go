package console_test

import (
	"bytes"
	"os"
	"testing"
)

func TestRunbookIsTheManuals(t *testing.T) {
	manual, err := os.ReadFile("../../../docs/operate/alerts.md")
	if copied, _ := os.ReadFile("page/runbook.txt"); err != nil || !bytes.Equal(manual, copied) {
		t.Errorf(`page/runbook.txt is stale: run "make generate" (%v)`, err)
	}
}

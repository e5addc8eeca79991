package cli

import (
	"os"
	"path/filepath"
	"testing"

	"writ/test/helpers/virtual"
)

// No other line need spell the name otherwise: whoever reads the account will.
func TestAccentsApartAreWarnedOf(t *testing.T) { virtual.Test(t, testAccentsApartAreWarnedOf) }

func testAccentsApartAreWarnedOf(t *testing.T) {
	file := filepath.Join(t.TempDir(), "commands.jsonl")
	const line = `{"kind":"account","id":"Jo\u0308rg","key":"k","issued_at":"2026-01-05 10:00:00+0100","command":{"@type":"writ.account.v1.Deposit","amount_minor":1}}`
	noError(t, os.WriteFile(file, []byte(line), 0o600))
	call(t, "submit", issuedNow(), "--check", "--file", file, "--addr", startNode(t, nil).Addresses().GRPC).says(t, 0, `"id" is not in Unicode normalization form NFC`)
}

package cli

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"writ/internal/tools/exitcode"
	"writ/test/helpers/virtual"
)

func TestSubmitCSV(t *testing.T) { virtual.Test(t, testSubmitCSV) }

func testSubmitCSV(t *testing.T) {
	writ := towards("--addr", startNode(t, nil).Addresses().GRPC)
	file := filepath.Join(t.TempDir(), "wages.csv")
	noError(t, os.WriteFile(file, []byte("\ufeffEmployee;Cents;Note\r\nanna;200;new\r\nben;150;\r\ncleo;1;\r\n"), 0o600))
	submit := func(more ...string) result {
		return writ(t, append([]string{
			"submit", "--file", file, "--csv", "--kind", "account", "--command", "Deposit", "--id-column", "Employee", "--key", "may",
			"--column", "amount_minor=Cents", "--data", `{"currency": "EUR"}`, "--issued-at", time.Now().Format(time.RFC3339),
		}, more...)...)
	}
	submit().says(t, exitcode.Refused, "--skip-column=Note")
	submit("--skip-column", "Note", "--check").says(t, 0, "would execute 3, replay 0; new entities: 3")
	start := time.Now()
	submit("--skip-column", "Note", "--rate", "5").says(t, 0, "executed 3")
	if took := time.Since(start); took < 400*time.Millisecond {
		t.Errorf("3 commands at 5 per second took %v", took)
	}
	submit("--skip-column", "Note").says(t, 0, "replayed 3")
	writ(t, "read", "--kind", "account", "--id", "ben").says(t, 0, "150")
	noError(t, os.WriteFile(file, []byte("Employee;Cents\nanna;2,00\n007;1,5\n"), 0o600))
	submit("--decimals", "amount_minor=2", "--check").says(t, 0, "would execute 1, replay 1; new entities: 1\n",
		`line 3: a spreadsheet may rewrite the value in column "Employee"`, "line 3: the entity does not exist yet")
	submit("--decimals", "amount_minor=2").says(t, 0, "executed 1, replayed 1", "may rewrite")
	submit("--decimals", "amount_minor=3", "--check").says(t, 0, "would execute 0, replay 0, refuse 2 as KEY_REUSED", "lines 2", "its key was used for another payload")
	submit("--time-zone", "Berlin").says(t, exitcode.Usage, "--time-zone")
	submit("--rate", "NaN").says(t, exitcode.Usage, "--rate")
	writ(t, "submit", "--file", file, "--column", "a=b").says(t, exitcode.Usage, "requires --csv")
}

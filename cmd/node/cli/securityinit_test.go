package cli

import (
	"path/filepath"
	"testing"

	"writ/internal/tools/exitcode"
)

func TestSecurityInitPrintsTheNextCommands(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "my credentials")
	initialize := func(args ...string) result {
		return call(t, append([]string{"security", "init", "--dir", dir}, args...)...)
	}
	initialize("n1=host1,10.0.0.1", "n2").says(t, 0, "certificates of n1, n2", "--tls-cert '"+dir+"/nodes/n1/tls.crt'", "WRIT_ADDR=host1:7400")
	initialize("n2").says(t, exitcode.Usage, "--renew")
	initialize("n2", "--renew", "--json").says(t, 0, "nodes/n2/tls.crt")
}

package cli

import "testing"

func TestHelmGuardPassesIfItCannotAsk(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, flag := range []string{"--optional-token=absent", "--ca=absent"} {
		t.Setenv("WRIT_HELM_GUARD", "writ --check-pods=3 "+flag)
		call(t, "version").says(t, 0, "not checked", "absent")
	}
}

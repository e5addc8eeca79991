package cli

import "testing"

func TestHelmGuardPassesIfItCannotAsk(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, flag := range []string{"--optional-token=absent", "--ca=absent"} {
		call(t, "cluster", "rollout", "writ", "--check-pods=3", flag).says(t, 0, "not checked", "absent")
	}
}

func TestTheGuardOfAnEarlierChartFails(t *testing.T) {
	t.Setenv("WRIT_HELM_GUARD", "writ --check-pods=3")
	call(t, "version").says(t, 1, "upgrade the chart")
}

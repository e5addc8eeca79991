package ship_test

import (
	"cmp"
	"os"
	"testing"
	"time"
)

// Three machines go through "Run the nodes under systemd" in docs/operate/cluster.md, and then through reboots and power cuts.
func TestMachines(t *testing.T) {
	if os.Getenv("MACHINES") == "" {
		t.Skip("SKIP: no machines:", cmp.Or(os.Getenv("MACHINES_MISSING"), `"scripts/stage/machines" starts them`))
	}
	sh := newShell(t)
	run := func(t *testing.T, script string, wanted ...string) string {
		t.Helper()
		return sh.run(t, `source "$TREE/test/ship/machines/operator.sh"; `+script, wanted...)
	}
	step := func(name string, do func(t *testing.T)) {
		if !t.Run(name, do) {
			t.Fatal(run(t, `set +e; for host in "${hosts[@]}"; do
				tail -n 5 "$MACHINES/$host.console"; on $host journalctl -n 25 -u writ -u writ-backup
			done; true`))
		}
	}

	step("install a secure cluster", func(t *testing.T) {
		run(t, `power_on "${hosts[@]}"
			"$TREE/scripts/package" "$PROGRAM" packages; mv packages/*.deb writ.deb
			"$PROGRAM" security init n1=host1 n2=host2 n3=host3
			for n in 1 2 3; do await on host$n true; install_node $n; done
			writ cluster init --wait 10m; await_ready; writ security status --wait 5m`, "all nodes agree")
	})
	step("schedule backups", func(t *testing.T) { run(t, "schedule_backups; await_archive") })

	l := newLoadWith(sh.run(t, "cat writ-credentials/public/ca.crt"), sh.run(t, "cat writ-credentials/tokens/application"), "host1:7401", "host2:7401", "host3:7401")
	l.pace, l.patience = 20*time.Millisecond, 15*time.Minute
	// underLoad lets the cluster acknowledge commands right before the fault, between it and the repair unless the
	// whole cluster is down, and afterwards.
	underLoad := func(name string, scripts ...string) {
		step(name, func(t *testing.T) {
			l.during(t, func() {
				for _, script := range scripts {
					l.awaitAcknowledgements(t)
					run(t, script)
				}
				l.awaitAcknowledgements(t)
			})
		})
	}
	underLoad("reboot one machine", "reboot_machine host2; await_ready")
	underLoad("cut the power of one", "cut_power host3", "power_on host3; await_ready")
	underLoad("cut the power of all", `cut_power "${hosts[@]}"; power_on "${hosts[@]}"; await_ready`)

	step("every key is remembered", l.repeatAll)
	step("the cluster is healthy", func(t *testing.T) { run(t, "await no_problems; writ audit --deep") })
	step("the backups go on", func(t *testing.T) {
		run(t, "await_archive; on host1 'cat >backup.key && writ backup verify --from /var/lib/writ-backup --key-file backup.key' <backup.key", "intact")
	})
}

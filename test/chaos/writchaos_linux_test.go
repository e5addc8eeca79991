package chaos

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"writ/base/testutil"
)

// terminal runs scripts in an empty directory outside the checkout, with writ on the path. $TREE is the checkout.
// The test fails if a process is left in that directory.
type terminal struct {
	t   *testing.T
	dir string
	env []string
}

func newTerminal(t *testing.T, tools ...string) *terminal {
	t.Helper()
	beside(t)
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skipf("SKIP: %s is not installed", tool)
		}
	}
	binary, err := buildNode()
	must(t, err)
	tree, err := filepath.Abs("../..")
	must(t, err)
	dir := directory(t)
	must(t, os.Symlink(binary, filepath.Join(dir, "writ")))
	t.Cleanup(func() {
		testutil.WaitUntil(t, "the end of all processes", func() bool {
			all, _ := filepath.Glob("/proc/[0-9]*/cwd") // the pattern is valid
			for _, link := range all {
				if cwd, _ := os.Readlink(link); strings.HasPrefix(cwd, dir) {
					return false
				}
			}
			return true
		})
	})
	return &terminal{t, dir, append(os.Environ(), "PATH="+dir+":"+os.Getenv("PATH"), "TREE="+tree, "PYTHONDONTWRITEBYTECODE=1", fmt.Sprint("KILLS=", pick(1, 3)))}
}

func (term *terminal) command(script string) *exec.Cmd {
	cmd := exec.CommandContext(term.t.Context(), "bash", "-ec", script)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = term.dir, term.env, childAttributes()
	return cmd
}

// run requires that a script exits with the status and prints the texts. It returns the standard output.
func (term *terminal) run(script string, status int, texts ...string) []byte {
	term.t.Helper()
	var progress bytes.Buffer
	cmd := term.command(script)
	cmd.Stderr = &progress
	out, err := cmd.Output()
	term.t.Logf("%s\n%s%s", script, &progress, out)
	if cmd.ProcessState.ExitCode() != status || !contains(texts...)(progress.String()+string(out)) {
		term.t.Fatalf("%v: want exit status %d and %q", err, status, texts)
	}
	return out
}

// Nodes die at each step of an event's relay, and no money appears or vanishes. The settings of another cluster
// in the environment have no effect.
func TestKillsInMidRelay(t *testing.T) {
	out := newTerminal(t).run(`WRIT_DIR=other WRIT_TOKENS=absent WRIT_TOKEN=secret WRIT_TLS=1 \
		writ chaos --kills $KILLS --strict --json --check 'test -z "$WRIT_TOKEN" && writ audit'; test ! -e other`, 0)
	var report struct {
		OK         bool
		Check, Dir string
		Boundaries []struct{ Kills int }
		Again      int `json:"events_sent_again"`
		Discarded  int `json:"duplicates_discarded"`
	}
	must(t, json.Unmarshal(out, &report))
	if !report.OK || report.Check != "passed" || report.Dir != "" || len(report.Boundaries) != 4 || report.Discarded == 0 || report.Again < report.Discarded {
		t.Errorf("%+v", report)
	}
}

// The command in the README of a new project passes, with a kill at every boundary.
func TestChaosOnNewProjects(t *testing.T) {
	for language, c := range map[string]struct{ tool, flags string }{
		"python": {"python3", ""}, "typescript": {"tsc", ""}, "go": {"git", `--writ "file://$TREE"`},
	} {
		t.Run(language, func(t *testing.T) {
			if language != "python" {
				onlyLong(t)
			}
			newTerminal(t, c.tool).run(`writ new shop --lang `+language+" "+c.flags+`; cd shop
				eval "$(grep ' chaos --load' README.md | sed "s/ chaos / chaos --strict --kills $KILLS /")"`, 0, "PASSED", "running the check")
		})
	}
}

func TestChaosFindsAForgottenKey(t *testing.T) {
	const check = `--check 'python3 charges.py check'`
	for name, c := range map[string]struct {
		forget, flags string
		status        int
		says          string
	}{
		"by the check":   {"1", check, 1, "was charged 2 times"},
		"by the replies": {"1", "", 1, "error: sink function payments (Charge) gave two different replies"},
		"not in vain":    {"", check + " --strict", 0, "PASSED"},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "by the check" {
				onlyLong(t)
			}
			newTerminal(t, "python3").run(`cp "$TREE/examples/chaos/charges.py" .; PYTHONPATH="$TREE/sdk/python" FORGET_KEY=`+c.forget+
				` writ chaos --dir out --kills 1 --load 'python3 charges.py load' `+c.flags+` -- python3 charges.py`, c.status, c.says)
		})
	}
}

func TestChaosExplainsFailures(t *testing.T) {
	term := newTerminal(t)
	for flags, says := range map[string]string{
		"--kills 0": "from 1 to 100", "--file absent": "is missing", "--dir .": "not empty", "-- true": "give --load", "--load true --file x": "together",
	} {
		term.run("writ chaos "+flags, 2, says)
	}
	term.run(`WRIT_CHAOS_NODE=n1 writ chaos`, 1, "unset it")
	term.run(`writ chaos --dir idle --load true`, 1, "nothing was tested", "never reached")
	if !long() {
		return
	}
	term.run(`writ chaos --dir load --load 'echo $((6 * 7)) apples; exit 3'`, 1, "exit status 3", "42 apples")
	term.run(`writ chaos --dir slow --load 'sleep 600' --timeout 3s`, 1, "raise --timeout")
	term.run(`echo '{"kind": 1}' >bad; writ chaos --dir file --file bad`, 1, "line 1", "must be text")
	term.run(`writ new shop --lang python; cd shop
		writ chaos --dir ../worker --load true --worker 'test -n "$WRIT_PRINT_MANIFEST" && python3 worker.py'`, 1, "the worker has exited by itself")
	term.run(`cd shop; sed -i 's/guest.tickets += .*/raise ValueError("a bug")/' tickets.py
		printf '{"kind": "show", "id": "s", "key": "k", "command": {"@type": "tickets.v1.%s, "seats": 1}}\n' 'Offer"' 'Book", "guest": "g"' >load
		writ chaos --dir ../stuck --kills 1 --file load -- python3 worker.py`, 1, "1 lane is stuck", "guest/g")
	term.run(`cd shop; sed -E 's/return place.finish.*/raise writ.Reject("LATE")/; s/return (payments.call.*)/return place.reply_now(order, then=\1)/' \
			"$TREE/examples/chaos/charges.py" >charges.py
		writ chaos --dir ../saga --kills 1 --load 'python3 charges.py load' -- python3 charges.py`, 1, "error: 30 sagas are stuck")
}

// The signal arrives while the load is suspended, and has a child that ignores signals.
func TestChaosLeavesNoProcess(t *testing.T) {
	for signal, status := range map[syscall.Signal]int{syscall.SIGINT: 1, syscall.SIGKILL: -1} {
		t.Run(signal.String(), func(t *testing.T) {
			term := newTerminal(t)
			cmd := term.command(`exec writ chaos --dir out --load 'trap "" HUP INT TERM; sleep 600 &
				writ submit --entity account/a --key k --command Deposit --data "{\"amount_minor\": 1, \"currency\": \"EUR\"}"; wait' 2>progress`)
			must(t, cmd.Start())
			testutil.WaitUntil(t, "the first kill", func() bool {
				progress, _ := os.ReadFile(filepath.Join(term.dir, "progress"))
				return bytes.Contains(progress, []byte("kill 1 of"))
			})
			must(t, cmd.Process.Signal(signal))
			if err := cmd.Wait(); cmd.ProcessState.ExitCode() != status {
				t.Errorf("%v, want exit status %d", err, status)
			}
		})
	}
}

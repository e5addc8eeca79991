package ship_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// followReadme runs the commands that install and test a project, which must leave the clone unchanged.
const followReadme = "eval \"$(sed -n '/^## Install and test/,/^```$/p' README.md | sed -e '1,/^```sh/d' -e '$d' -e 's/WRIT_PACKAGE/$&/')\"" + `
	echo "installed and tested in ${SECONDS}s"
	[ -z "$(git status --porcelain)" ]
`

func TestProjectOfATeammate(t *testing.T) {
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("SKIP: another user and a mount namespace need root")
	}
	packages := newShell(t)
	packages.run(t, `"$TREE/scripts/package-sdk" . "$PROGRAM"; ls *-any.whl "writ-$("$TREE/scripts/version").tgz"`)
	for language, c := range map[string]struct{ runtime, image, file, serverTest string }{
		"python":     {"$TREE/bin/python/bin/python", "python:$(<.python-version)", "*linux*.whl", ".venv/bin/python -m unittest test_server"},
		"typescript": {"$(node -p process.execPath)", "node:$NODE_VERSION", "*linux*.tgz", "node server.test.mjs"},
		"go":         {runtime: "$(go env GOROOT)/bin/go"},
	} {
		t.Run(language, func(t *testing.T) {
			sh := newShell(t)
			sh.run(t, `cd "$TREE"; "$PROGRAM" new --lang `+language+` "$HERE/shop"; . scripts/versions; grep "^FROM `+c.image+`" "$HERE/shop/Dockerfile"`)
			script := followReadme
			if language == "go" {
				script += "go test ./...\n" // the README's first command does not compile the nodes
			}
			if c.serverTest != "" {
				script += "[ ! -e package.json ] || npm prune --no-package-lock\n" // as any further install does
				script += "seq 8 | xargs -P 8 -I {} " + c.serverTest
			}
			sh.env = append(sh.env, "SCRIPT="+script)
			out := sh.run(t, `RUNTIME="`+c.runtime+`" WRIT_PACKAGE=$(echo `+filepath.Join(packages.dir, c.file)+`) \
				unshare --mount bash "$TREE/test/ship/testdata/teammate.sh" "$SCRIPT"`)
			_, after, _ := strings.Cut(out, "installed and tested in ")
			took, err := time.ParseDuration(strings.Fields(after)[0])
			check(t, err)
			t.Log("installed and tested in", took)
			if left := processesWith("HERE=" + sh.dir); c.serverTest != "" && len(left) > 0 {
				t.Errorf("the tests have left these processes: %q", left)
			}
		})
	}
}

// processesWith returns the command lines of the processes whose environment has a variable.
func processesWith(variable string) (commands []string) {
	dirs, _ := filepath.Glob("/proc/[0-9]*")
	for _, dir := range dirs {
		if env, _ := os.ReadFile(dir + "/environ"); strings.Contains(string(env), variable+"\x00") {
			command, _ := os.ReadFile(dir + "/cmdline")
			commands = append(commands, string(command))
		}
	}
	return commands
}

// oldProject writes the project that an earlier release would have created.
func oldProject(t *testing.T, version, language string) *shell {
	t.Helper()
	library := map[string]string{"python": "--prefix=writ/ $commit:sdk/python/writ", "typescript": "--prefix=src/writ/ $commit:sdk/typescript/src"}
	sh := newShell(t)
	sh.env = append(sh.env, "WRIT_BINARY="+program)
	sh.run(t, `commit=$(awk '$1 == "`+version+`" { print $3 }' "$TREE/test/releases/releases.txt")
		git -C "$TREE" archive $commit:internal/tools/scaffold/_`+language+` | tar -x
		git -C "$TREE" archive `+library[language]+` | tar -x`)
	return sh
}

// runDev is a script that runs "writ dev" with a worker until it is ready, and lists its apps.
func runDev(worker string) string {
	return `rm -f ready.json
		"$PROGRAM" dev --nodes 3 --shards 1 --base-port 0 --ready-file ready.json -- ` + worker + ` &
		trap 'kill $!; wait $!' EXIT
		` + awaitFile("ready.json") + `
		"$PROGRAM" apps list --addr "$(grep -m 1 '"grpc"' ready.json | cut -d '"' -f 4)"`
}

func TestProjectGetsFixesByAnUpdate(t *testing.T) {
	const withdraw = `PYTHONPATH=. "$TREE/bin/python/bin/python" "$TREE/test/ship/testdata/withdrawal.py"`
	sh := oldProject(t, "0.9.0", "python")
	sh.run(t, withdraw, "executed")
	sh.run(t, runDev("python3 worker.py"), "writ new --update", "unknown")
	sh.run(t, `"$PROGRAM" new --update; python3 -m unittest`, ".writ-backup")
	sh.run(t, withdraw, "INVALID")
	expectCurrentLibrary(t, sh, "python3 worker.py")
}

func TestProjectInTypeScriptBuildsAfterAnUpdate(t *testing.T) {
	sh := oldProject(t, "0.13.0", "typescript")
	sh.run(t, `"$PROGRAM" new --update; npm test`)
	expectCurrentLibrary(t, sh, "node dist/worker.js")
}

// Projects compile their copy of the library, so it must also suit the settings that the compiler suggests.
func TestProjectInTypeScriptBuildsWithTheCompilersDefaults(t *testing.T) {
	newShell(t).run(t, `"$PROGRAM" new --lang typescript shop; cd shop
		cp "$TREE/test/sdk/testdata/exact_types.ts" src
		rm tsconfig.json; tsc --init; tsc --noEmit`)
}

func TestProjectsOfTheTypeScriptExamples(t *testing.T) {
	newShell(t).run(t, `for example in guides sagas; do
			cp -R "$TREE/examples/$example/typescript" $example
			cp -R "$TREE/sdk/typescript/src/." $example/src/writ
			tsc -p $example
			WRIT_BINARY=$PROGRAM node --test $example/dist/*.test.js
		done`)
}

func expectCurrentLibrary(t *testing.T, sh *shell, worker string) {
	t.Helper()
	if out := sh.run(t, runDev(worker), sh.run(t, `"$TREE/scripts/version"`)); strings.Contains(out, "--update") {
		t.Errorf("dev warns of a current library:\n%s", out)
	}
}

func TestDevStartsAWorkerThatNeedsTheNodes(t *testing.T) {
	sh := newShell(t)
	sh.run(t, `"$PROGRAM" new --lang python shop; cd shop
		`+runDev(`sh -c '"$PROGRAM" health --http "${WRIT_URL#http://}" --wait 10m >/dev/null && exec python3 worker.py'`), "tickets.v1")
}

func TestDevInATerminal(t *testing.T) {
	newShell(t).run(t, `python3 "$TREE/test/ship/testdata/terminal.py"`)
}

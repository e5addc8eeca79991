# shellcheck shell=bash disable=SC2034
# The environment of the Makefile's recipes and of the scripts in scripts/stage, and the functions that those share.
# "make test" and "make lint" must work with the bash 3.2 of macOS.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# One way to build for program, tests and image, so that each package is compiled once. The race detector needs cgo,
# and sets it itself.
export CGO_ENABLED=0
# Without paths in the compiled packages, clones and worktrees share one build cache.
GOFLAGS=$(go env GOFLAGS || true)
[[ " $GOFLAGS " == *' -trimpath '* ]] || GOFLAGS+=' -trimpath'
export GOFLAGS
# Without credentials, the AWS SDK asks the instance metadata service. No test may do that.
export AWS_EC2_METADATA_DISABLED=true
# A plain "go test ./..." leaves out the long suites. Here, each stage chooses its packages.
export WRIT_SUITES=1
# Tests and scripts get python3, node and tsc from what scripts/install-tool installs.
export PATH=$PWD/bin/python/bin:$PWD/bin/nodejs/bin:$PWD/bin/npm-tests/node_modules/.bin:$PATH
# The linter's cache holds absolute paths, so clones cannot share it.
export GOLANGCI_LINT_CACHE=$PWD/bin/.lint-cache

root=$PWD
writ=$root/dist/writ
stage=${0##*/}

has() { command -v "$1" >/dev/null; }

# rare_gc COMMAND... saves the compiler, the linter and the quick tests CPU time. The nodes of the slow tests collect
# garbage as in production.
rare_gc() { GOGC=400 "$@"; }

build() { make --no-print-directory build; }

# These functions install what they can. A test whose tool is missing skips itself.
install_python() { if has micromamba; then scripts/install-tool python; fi; }
install_node() { if has npm || has micromamba; then scripts/install-tool nodejs npm-tests; fi; }
install_libraries() {
	install_python
	install_node
}
install_interop() {
	if has mvn; then scripts/install-tool kafka grpc-java; fi
	if has micromamba; then scripts/install-tool minio; fi
}

# use_new_postgres installs the newest PostgreSQL until the stage ends, and selects it. Root runs PostgreSQL as another
# user, who could not read it in root's cache.
use_new_postgres() {
	postgres_tools=$(mktemp -d)
	trap 'rm -rf "$postgres_tools" bin/postgres' EXIT
	chmod 755 "$postgres_tools"
	WRIT_TOOLS=$postgres_tools scripts/install-tool postgres
	bin/postgres --version
	WRIT_POSTGRES_BIN=$(dirname "$(readlink bin/postgres)")
	export WRIT_POSTGRES_BIN
}

# last_release prints the commit of the last release.
last_release() {
	local commit
	commit=$(awk '/^[0-9]/ { commit = $NF } END { print commit }' test/releases/releases.txt)
	git cat-file -e "$commit^{commit}" || { echo 'this clone lacks the last release: run "git fetch --unshallow"' >&2; return 1; }
	echo "$commit"
}

# lint_module DIRECTORY lints a side module. Each has a stage of its own, because together they import more code than
# the node.
lint_module() {
	scripts/install-tool golangci-lint
	cd "$1"
	rare_gc "$root/bin/golangci-lint" run --allow-parallel-runners
}

# All tests run with -vet=off, because the linter vets everything once. No result is cached, because Go cannot see the
# files and variables that a test's child processes read. Each test has its own timeouts, so -timeout only catches a hang.
# Tests mostly wait, so packages run concurrently.
test_flags=(-vet=off -count=1 ${CI:+'-shuffle=on'} -p 4 -parallel 8 -timeout=15m)

# The packages behind the guarantee. None of them links a node.
core_packages=(writ/actors writ/persistence writ/actors/sink writ/persistence/consensus writ/persistence/internal/lsm
	writ/persistence/internal/table writ/actors/apps/journal writ/actors/apps/saga)

# packages prints those with unit, transcript and in-process cluster tests: all that do not run the program from outside.
packages() { go list ./... | grep -vE '/test/(chaos|pages|sim|style)'; }

# slowest_first prints the same packages, after the slowest ones.
slowest_first() {
	printf '%s\n' ./cmd/node/node ./cmd/node/cli
	packages
}

# cached_link NAME prints the value of -toolexec that keeps the test binaries for one set of build flags.
cached_link() { echo "env GOGC=400 '$root/scripts/cached-link' '$(go env GOCACHE)/writ-tests/$1'"; }

# summarize ARGUMENT... runs tests with gotestsum, which prints one line for each package.
summarize() {
	scripts/install-tool gotestsum
	WRIT_NODE=$writ bin/gotestsum --format pkgname-and-test-fails --format-hide-empty-pkg --format-icons text "$@"
}

# quick_tests ARGUMENT... leaves out the tests that take more than five seconds or need more than Go. It records
# them in dist/STAGE.json.
quick_tests() {
	rare_gc summarize --hide-summary skipped --jsonfile "dist/$stage.json" -- "${test_flags[@]}" -toolexec "$(cached_link plain)" -short "$@"
}

# results filters the output of "go test -v". scripts/stages does that itself, after it has found the skipped tests.
results() { if [ -n "${WRIT_STAGE:-}" ]; then cat; else grep -a --line-buffered -vE '^=== '; fi; }

# run_found JOBS FLAG... runs the tests that test/helpers/longtests has printed, in so many packages at once.
run_found() {
	tr '\n' '\0' |
		WRIT_NODE=$writ xargs -0 -n 2 -P "$1" go test -v -vet=off -count=1 -timeout=30m -toolexec "$(cached_link plain)" "${@:2}" -run | results
}

# with_docker COMMAND... downloads the modules first, because the command may have no network.
with_docker() {
	go mod download
	scripts/with-docker "$@"
}

# chaos_tests PATTERN prints what each case did and measured. The cases that run side by side wait most of the time:
# six of them keep two cores busy. With an empty build cache, they also compile several earlier releases.
chaos_tests() { go test -v -vet=off -count=1 -parallel 6 -timeout=1h -run "$1" ./test/chaos | results; }

# combined_tests FLAG... changes Go's runtime, and therefore needs one particular release of Go.
combined_tests() {
	local overlay
	overlay=$(scripts/with-pinned-go go run ./test/combined/overlay "dist/overlay/$stage")
	COMBINED_SEEDS=${COMBINED_SEEDS:-fixed} rare_gc scripts/with-pinned-go go test -tags selfcheck -overlay "$overlay" -vet=off -count=1 -timeout=0 ./test/combined "$@"
}

# on_kubernetes TEST runs a test of test/ship in a new Kubernetes cluster.
on_kubernetes() {
	test/ship/kubernetes/install
	WRIT_NODE=$writ go test -C test/ship -v -vet=off -count=1 -timeout=45m -exec kubernetes/with-cluster -run "^$1\$" . | results
}

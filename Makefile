# "make help" lists the everyday targets, and then every other target that has a "##" comment, under its "##@" heading.
everyday := build demo test test-full fmt lint generate reference pages docs ci clean

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS   += --no-builtin-rules

include scripts/versions

IMAGE    ?= writ:dev
# What "writ version" prints as the commit. It is empty outside a git clone.
COMMIT   ?= $(shell git describe --always --dirty=-modified --abbrev=12 --exclude='*' 2>/dev/null)
# Packages for the race detector. Of the stores and replicas, only the concurrent tests run, and the others
# at night, or with: make race RACE=./persistence/...
RACE     ?= ./actors ./actors/internal/... ./base/rpc ./actors/client ./internal/api/gateway ./internal/api/route ./internal/api/gate ./sharding/cluster ./sharding/membership ./base/task ./internal/services/query
FUZZ     ?= 50000
COUNT    ?= 10
BENCH    ?= .
# By how much allocations may grow before bench-compare fails, in percent.
GROWTH   ?= 5

# One way to build for program, tests and image, so that each package is compiled
# once. The race detector needs cgo and sets it itself.
export CGO_ENABLED := 0
# Without paths in the compiled packages, clones and worktrees share one build cache.
export GOFLAGS := $(filter-out -trimpath,$(shell go env GOFLAGS)) -trimpath
# Without credentials, the AWS SDK asks the instance metadata service. No test may do that.
export AWS_EC2_METADATA_DISABLED := true
# A plain "go test ./..." leaves out the long suites. Here, each target chooses its packages.
export WRIT_SUITES := 1
# Tests and scripts get python3, node and tsc from what "make tools-python tools-node" installs.
export PATH := $(CURDIR)/bin/python/bin:$(CURDIR)/bin/nodejs/bin:$(CURDIR)/bin/npm-tests/node_modules/.bin:$(PATH)
# The compiler and the linter need less CPU time if they collect garbage less often. This is not exported, so that
# the nodes of the slow tests collect it as in production.
rare-gc := GOGC=400

ldflags = -s -w -X writ/cmd/node/cli.commit=$(COMMIT)

# Unit, transcript and in-process cluster tests: everything but what runs the program from outside.
packages = $$(go list ./... | grep -vE '/test/(chaos|pages|sim|style)')
compose  = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)
# A user's own .env may lack the project's name, and under another name the volumes would be empty.
compose += $(if $(COMPOSE_PROJECT_NAME)$(shell grep -s '^COMPOSE_PROJECT_NAME=' .env),,-p writ)
# Filters the output of "go test -v". scripts/stages does that itself, after it has found the skipped tests.
results  = $(if $(WRIT_STAGE),cat,grep -a --line-buffered -vE '^=== ')
# The tests may have no network from here on.
with-docker = go mod download; scripts/with-docker

##@ Build

.PHONY: all
all: build lint test ## Build, lint and test

.PHONY: build
build: ## Build the static binary dist/writ
	@[ -e dist/writ ] || echo 'Building Writ. The first time this takes a few minutes.'
	$(rare-gc) go build -ldflags '$(ldflags)' -o dist/writ ./cmd/node
	$(rare-gc) go build -ldflags '$(ldflags)' -o dist/ ./examples/transfers

.PHONY: install
install: ## Install the binary like "go install", but reuse what other targets have compiled
	go install -ldflags '$(ldflags)' ./cmd/writ

.PHONY: help
help: ## Show this list
	@awk -F ':.*## ' -v everyday='$(everyday)' ' \
	  /^##@ / { others = others "\n" substr($$0, 5) ":\n" } \
	  /^[a-z0-9-]+:.*## / { \
	    line[$$1] = sprintf("  %-15s %s\n", $$1, $$2); \
	    if (!index(" " everyday " ", " " $$1 " ")) others = others line[$$1]; \
	  } \
	  END { \
	    print "Everyday targets:"; \
	    count = split(everyday, names, " "); \
	    for (i = 1; i <= count; i++) printf "%s", line[names[i]]; \
	    printf "%s", others; \
	  }' $(MAKEFILE_LIST)

.PHONY: tools
tools: tools-generate tools-lint tools-libraries tools-test ## Install the pinned tools into ./bin

.PHONY: tools-generate
tools-generate:
	@scripts/install-tool buf protoc-gen-go protoc-gen-go-grpc

.PHONY: tools-lint
tools-lint:
	@scripts/install-tool golangci-lint

# Without micromamba, the python3 on the path is used, and the tests that need its packages are skipped.
.PHONY: tools-python
tools-python:
	@if command -v micromamba >/dev/null; then scripts/install-tool python; fi

.PHONY: lock-python
lock-python: ## Pin the current releases of the Python packages in scripts/python/requirements.in
	@scripts/install-tool uv
	bin/uv pip compile --quiet --upgrade --universal --no-annotate --python-version $$(<.python-version) \
	  --custom-compile-command 'make $@' scripts/python/requirements.in -o scripts/python/requirements.txt

# Without npm and micromamba, the tests that need Node.js are skipped.
.PHONY: tools-node
tools-node:
	@if command -v npm >/dev/null || command -v micromamba >/dev/null; then scripts/install-tool nodejs npm-tests; fi

.PHONY: lock-node
lock-node: tools-node ## Pin the current releases of the npm packages in scripts/node/package.json
	rm scripts/node/package-lock.json
	npm install --silent --package-lock-only --omit-lockfile-registry-resolved --no-audit --no-fund --prefix scripts/node

.PHONY: tools-libraries
tools-libraries: tools-python tools-node

.PHONY: tools-test
tools-test:
	@scripts/install-tool gotestsum

# Without Maven or micromamba, the tests that need these programs are skipped.
.PHONY: tools-interop
tools-interop:
	@if command -v mvn >/dev/null; then scripts/install-tool kafka grpc-java; fi
	@if command -v micromamba >/dev/null; then scripts/install-tool minio; fi

# A second S3 server, and the NATS release whose replicated streams acknowledge
# messages that they have not stored. They take minutes to build.
.PHONY: tools-servers
tools-servers:
	@scripts/install-tool versitygw nats-server

.PHONY: tools-helm
tools-helm:
	@scripts/install-tool helm

##@ Generate and check the code

.PHONY: generate
generate: tools-generate ## Generate Go code from proto/
	bin/buf lint
	bin/buf generate
	scripts/jvm-protos sdk/jvm/proto
	go run ./cmd/protogen internal/tools/scaffold/_project/proto
	go run ./cmd/protogen test/proto
	go generate ./examples/billing ./examples/guides ./examples/sagas

# The same tests fail in "make test-rest" or "make pages" if a page is stale.
.PHONY: reference
reference: tools-libraries ## Generate the manual's pages of subcommands, environment variables, metrics and libraries, and the console's runbook
	cp docs/operate/alerts.md internal/tools/console/page/runbook.txt
	WRIT_REFERENCE=write go test -vet=off -count=1 -run '^TestReference$$' ./cmd/node/cli ./cmd/node/node ./test/pages

.PHONY: snippets
snippets: ## Copy the code of the manual's snippets from their sources
	WRIT_REFERENCE=write go test -vet=off -count=1 -run '^TestSnippetsMatch' ./test/pages

.PHONY: docs
docs: tools-python ## Build the manual as a site with search, dist/site/index.html; a broken link fails
	@if command -v mkdocs >/dev/null && command -v dot >/dev/null; then \
	  scripts/docs/build.py . dist/site; echo 'Open file://$(CURDIR)/dist/site/index.html'; \
	else \
	  echo "$(if $(CI),SKIP )docs: install micromamba and graphviz"; [ -n '$(CI)' ]; \
	fi

.PHONY: check-generate
check-generate: tools-generate ## Fail if the generated code in git is not what proto/ says
	bin/buf lint
	@fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; \
	bin/buf generate -o "$$fresh"; \
	diff -r -x '*.proto' -x google "$$fresh/proto" proto || { echo 'generated code is stale: run "make generate" and commit'; exit 1; }; \
	scripts/jvm-protos "$$fresh/jvm"; \
	diff -r "$$fresh/jvm" sdk/jvm/proto || { echo 'the protos for the JVM are stale: run "make generate" and commit'; exit 1; }; \
	untracked=$$(git ls-files --others --exclude-standard -- proto 2>/dev/null || true); \
	[ -z "$$untracked" ] || { echo "not in git: $$untracked"; exit 1; }

# The commit of the last release. Programs that were written against it must keep working.
RELEASE := $(lastword $(shell grep '^[0-9]' test/releases/releases.txt))

.PHONY: compat
compat: tools-generate ## Fail if a proto has changed incompatibly since the last release
	@git cat-file -e '$(RELEASE)^{commit}' || { echo 'this clone lacks the last release: run "git fetch --unshallow"'; exit 1; }
	@release=$$(mktemp -d); trap 'rm -rf "$$release"' EXIT; \
	git archive $(RELEASE) | tar -x -C "$$release"; \
	bin/buf breaking --against "$$release" --config '{"version": "v2", "modules": [{"path": "proto", "includes": ["proto/writ/v1", "proto/google"]}], "breaking": {"use": ["WIRE_JSON"]}}'; \
	bin/buf breaking --against "$$release"

.PHONY: test-release
test-release: build tools-libraries ## The last release's examples, templates and a worker, against this code
	@scripts/test-release $(RELEASE) dist/writ

.PHONY: fmt
fmt: tools-lint tools-python ## Format the Go and Python code
	bin/golangci-lint fmt
	@if command -v ruff >/dev/null; then ruff format --quiet --no-cache --config ruff.toml; fi

# The linter's cache holds absolute paths, so clones cannot share it.
export GOLANGCI_LINT_CACHE := $(CURDIR)/bin/.lint-cache

.PHONY: lint
lint: tools-lint ## Lint the main module, and check the imports between layers
	bin/golangci-lint config verify
	$(rare-gc) bin/golangci-lint run --allow-parallel-runners
	go test -vet=off -count=1 ./test/style

# Each side module has a stage of its own, because together they import more code than the node.
side-modules := test/ship test/console test/bench/peers examples/vendors
side-lints   := $(addprefix lint-,$(notdir $(side-modules)))

.PHONY: lint-modules $(side-lints)
lint-modules: $(side-lints) ## Lint the side modules; lint-peers, lint-ship and so on lint one of them
$(side-lints): lint-%: tools-lint
	cd $(filter %/$*,$(side-modules)) && $(rare-gc) '$(CURDIR)/bin/golangci-lint' run --allow-parallel-runners

.PHONY: lint-sdk
lint-sdk: ## Lint and type-check the clients for Python and TypeScript
	@scripts/lint-sdk

##@ Tests (test/README.md)

# Each test has its own timeouts, so a package's -timeout only catches a hang.
# The tests run with -vet=off, because "make lint" vets everything once.

# Tests mostly wait, so packages run concurrently, with the slowest ones first.
gotestsum = WRIT_NODE='$(CURDIR)/dist/writ' bin/gotestsum --format pkgname-and-test-fails --format-hide-empty-pkg --format-icons text
# $(call cached-link,name of a set of build flags)
cached-link = -toolexec "env $(rare-gc) '$(CURDIR)/scripts/cached-link' '$(shell go env GOCACHE)/writ-tests/$(1)'"
# No result is cached, because Go cannot see the files and variables that a test's child processes read.
test-flags = -vet=off -count=1 $(if $(CI),-shuffle=on) -p 4 -parallel 8 -timeout=15m
test-packages = ./cmd/node/node ./cmd/node/cli $(packages)
# The packages behind the guarantee. None of them links a node.
core-packages := writ/actors writ/persistence writ/actors/sink writ/persistence/consensus writ/persistence/internal/lsm \
  writ/persistence/internal/table writ/actors/apps/journal writ/actors/apps/saga

# A test that takes more than five seconds, or needs more than Go, skips itself if testing.Short().
# The quick tests have small heaps, which Go would otherwise collect all the time.
quick-test = $(rare-gc) $(gotestsum) --hide-summary skipped --jsonfile dist/$@.json -- $(test-flags) $(call cached-link,plain) -short

.PHONY: test
test: build tools-test ## The quick tests of actors, sagas and the store, and a real cluster whose nodes are killed in mid-relay
	@$(quick-test) $(core-packages)
	@[ "$$(uname)" != Linux ] || dist/writ chaos --strict --kills 1

.PHONY: test-rest
test-rest: build tools-test ## The quick tests of all other packages
	@$(quick-test) $$(printf '%s\n' $(test-packages) | grep -vxF $(addprefix -e ,$(core-packages)))

.PHONY: test-slow
test-slow: build tools-test tools-interop tools-libraries ## The tests that the last "make test test-rest" skipped, except those of "make compose"
	@skipped=$$(scripts/skipped-tests dist/test.json dist/test-rest.json); $(gotestsum) -- $(test-flags) $(call cached-link,plain) -skip '^TestCompose' $$skipped

.PHONY: test-ecosystem
test-ecosystem: build tools-libraries ## The libraries with vendors' clients, Bun, Deno, Jest, webpack, FastAPI and package managers
	@scripts/install-tool npm-ecosystem bun deno pnpm uv
	@scripts/test-ecosystem dist/writ

.PHONY: test-next
test-next: tools-test ## The stores with a format that is newer than this version's
	@$(gotestsum) -- $(test-flags) $(call cached-link,next) -tags next -run 'Format|Newer|Note' ./persistence/...

.PHONY: test-peers
test-peers: ## The tests of the benchmark program
	$(rare-gc) go test -C test/bench/peers -v -vet=off -count=1 ./... | $(results)

.PHONY: test-full
test-full: build tools-test tools-interop tools-libraries ## The quick and the slow tests in one run
	@$(gotestsum) -- $(test-flags) $(test-packages)

# $(call run-found,packages at once,flags) runs the tests that test/helpers/longtests has printed.
run-found = tr '\n' '\0' | WRIT_NODE='$(CURDIR)/dist/writ' xargs -0 -n 2 -P $(1) go test -v -vet=off -count=1 -timeout=30m $(call cached-link,plain) $(2) -run | \
  $(results)

.PHONY: timing
timing: build ## The tests that judge wall-clock time, with their limits enforced; needs an idle machine
	@export WRIT_LONG= WRIT_TIMING=1; go run ./test/helpers/longtests -timed $$(go list -f '{{.Dir}}' $(packages)) | $(call run-found,1,-parallel 4)

# Root runs PostgreSQL as another user, who could not read it in root's cache.
.PHONY: new-postgres
new-postgres: build ## The source, the sink and the mirror on the newest PostgreSQL
	@command -v micromamba >/dev/null || { echo 'SKIP new-postgres: micromamba is not installed'; exit 0; }; \
	tools=$$(mktemp -d); trap 'rm -rf "$$tools" bin/postgres' EXIT; chmod 755 "$$tools"; \
	WRIT_TOOLS=$$tools scripts/install-tool postgres; bin/postgres --version; \
	export WRIT_LONG= WRIT_NODE='$(CURDIR)/dist/writ' WRIT_POSTGRES_BIN=$$(dirname "$$(readlink bin/postgres)"); \
	go test -v $(test-flags) ./connectors/postgres ./test/mirror | $(results); \
	go test -v $(test-flags) -run 'Postgres|Test(Contract|Conformance)/postgres' ./test/connectors ./test/sources | $(results)

.PHONY: test-16k
test-16k: tools-test ## The store's quick tests with the 16 KiB pages of Apple silicon
	@$(quick-test) ./persistence -page-size 16384

# "go vet" reports errors of types with any choice of analyzers, and this is a cheap one. The combined test and
# the soak benchmark are built on Unix's system calls.
.PHONY: cross
cross: ## Type-check the product and the tests for macOS and Windows, and build packages with the tar of macOS
	@test/platforms/install
	GOOS=darwin GOARCH=arm64 go vet -buildtag ./...
	GOOS=windows GOARCH=amd64 go vet -buildtag $$(GOOS=windows go list ./... | grep -vE '/test/(combined|bench/soak)$$')
	GOOS=darwin GOARCH=arm64 go build -ldflags '$(ldflags)' -o dist/darwin_arm64/writ ./cmd/node
	test/platforms/pack-with-bsdtar dist/darwin_arm64/writ

.PHONY: wine
wine: tools-libraries ## The Python tutorial, "writ dev" and the test kits for Windows, under Wine
	@test/platforms/install
	@scripts/install-tool windows-python
	rm -rf dist/wine
	mkdir -p dist/wine
	test/platforms/build-for-wine dist/wine
	cd test/platforms && WRIT_WINE='$(CURDIR)/dist/wine' ./with-loopback python3 -B -m unittest -v

.PHONY: arm64
arm64: build ## A cluster of amd64 and arm64 nodes under QEMU, and many replicas in a small address space
	@test/platforms/install
	GOARCH=arm64 go build -ldflags '$(ldflags)' -o dist/linux_arm64/writ ./cmd/node
	test/platforms/with-loopback test/platforms/mixed-cluster dist/writ dist/linux_arm64/writ
	test/platforms/with-loopback test/platforms/small-address-space dist/writ

.PHONY: portable
portable: ## The code paths for macOS, run on Linux
	go test -tags portable -vet=off -count=1 -timeout=10m -run 'Allocate|Lock|Map|Disk|Counts|Dev' ./base/system ./base/disk ./internal/services/crashloop ./cmd/node/node ./cmd/node/cli

# The tests in which reads, Apply, flushes, merges and copies of a store meet.
store-races := ReadersBeside|FlushEndsShared|ApplyGoesOn|DiskHoldsUp|ApplyNeverWaits|CompactionBesideFlushes|FlushesWaitForMerges|FirstFailedRead|HalvingEnds|Reclaim|SplitUnderWrites|FilesAreSent|KeepFailing|CannotClose

# These run under the detector only at night: further seeds, and tests that repeat one step thousands of times.
nightly-races := (UnderLateCopies|LanesToASink|TimersKeepTheirOrder)/seed[1-7]|BacklogPassesFailingLanes|BacklogWaitsOnDisk|SteadyTimersCatchUp|SagaCanPollForLong|EndlessSagaIsParked|SagaLogsBytesInProportion

# Never the long forms, not at night either: they measure, and would measure the detector.
# The tag keeps Pebble from compiling its compression in C, which the release does not contain.
.PHONY: race
race: ## The concurrent packages under the race detector
	WRIT_LONG= CGO_ENABLED=1 go test -race -tags pebblegozstd $(call cached-link,race) $(if $(WRIT_LONG),,-short -skip '$(nightly-races)') -shuffle=on -vet=off -count=1 -parallel=8 -timeout=20m $(RACE)
	WRIT_LONG= CGO_ENABLED=1 go test -race -tags pebblegozstd $(call cached-link,race) -short -vet=off -count=1 -parallel=8 -timeout=20m -run '$(store-races)' ./persistence ./persistence/replica

.PHONY: cover
cover: ## Test coverage by function, in coverage.out
	go test -count=1 -coverprofile=coverage.out $(packages)
	go tool cover -func=coverage.out

# Fuzzing is bounded by a number of inputs, not by time: Go may report the end
# of the fuzzing time itself as a failure (go.dev/issue/75804).

# Fuzz tests that open files for each input. Go ends one that takes ten seconds for an
# input, so the files are in memory where that is possible, but not Go's own.
FUZZ_HEAVY := FuzzApplyAgainstModel

.PHONY: fuzz
fuzz: ## Every fuzz test with FUZZ=50000 inputs, heavy ones with a 500th of that
	@{ grep -rl --include='*_test.go' '^func Fuzz' . || true; } | xargs -r -n1 dirname | sort -u | \
	awk -v night='$(WRIT_NIGHT)' 'night == "" || NR % 7 == night % 7' | while read -r dir; do \
	  { grep -ho '^func Fuzz[A-Za-z0-9_]*' "$$dir"/*_test.go; } | cut -d' ' -f2 | while read -r name; do \
	    inputs=$(FUZZ); files=$${TMPDIR:-/tmp}; go=$$files; \
	    case "$$name" in $(FUZZ_HEAVY)) inputs=$$((inputs / 500)); [ ! -w /dev/shm ] || files=/dev/shm ;; esac; \
	    echo "fuzz $$dir $$name, $$inputs inputs"; \
	    TMPDIR=$$files GOTMPDIR=$$go go test -run='^$$' -fuzz="^$$name\$$" -fuzztime=$${inputs}x "$$dir" </dev/null; \
	  done; \
	done

.PHONY: console
console: tools-node ## The console, and the site of "make docs", in chromium; CONSOLE_PICTURES=/a/directory keeps a picture of each view
	go build -o dist/ ./test/helpers/consolenode
	WRIT_NODE='$(CURDIR)/dist/consolenode' go test -C test/console -v -vet=off -count=1 -timeout=15m . | $(results)

.PHONY: pages
pages: build tools-libraries ## Run the manual's commands and check its links; PAGE=upgrade for one page
	$(with-docker) env WRIT_NODE='$(CURDIR)/dist/writ' go test -v -vet=off -count=1 -parallel=8 -timeout=20m -run '$(if $(PAGE),^TestPages$$/^$(PAGE)$$)' ./test/pages | $(results)

.PHONY: chart
chart: tools-helm ## What the Helm chart renders
	go test -C test/ship -v -vet=off -count=1 -run 'Chart|Manifests|Hooks|AllPods' . | $(results)

.PHONY: projects
projects: build ## New projects as a teammate installs them, on the runtimes that they ship with, and "writ dev" in a terminal
	@scripts/install-tool python nodejs npm-tests
	WRIT_NODE='$(CURDIR)/dist/writ' go test -C test/ship -v -vet=off -count=1 -timeout=30m -run '^Test(Project|Dev)' . | $(results)

.PHONY: ship
ship: build tools-helm tools-libraries ## The Helm chart, the systemd unit, packages and released modules
	@scripts/install-tool grpcurl
	go mod download -C test/ship
	$(with-docker) env WRIT_NODE='$(CURDIR)/dist/writ' go test -C test/ship -v -vet=off -count=1 -parallel=4 -timeout=30m -skip '^Test(Kubernetes(SignOn)?$$|Machines|Project|Dev)' . | $(results)

.PHONY: machines
machines: build ## The Debian package on three emulated machines, with reboots and power cuts; needs root
	@test/ship/machines/install
	WRIT_NODE='$(CURDIR)/dist/writ' go test -C test/ship -v -vet=off -count=1 -timeout=90m -exec machines/with-machines -run '^TestMachines$$' . | $(results)

# $(call on-kubernetes,test) runs a test of test/ship in a new Kubernetes cluster.
on-kubernetes = WRIT_NODE='$(CURDIR)/dist/writ' go test -C test/ship -v -vet=off -count=1 -timeout=45m -exec kubernetes/with-cluster -run '^$(1)$$' . | $(results)

.PHONY: kubernetes
kubernetes: build tools-helm ## The Helm chart on a private Kubernetes cluster with real kubelets; needs root
	@test/ship/kubernetes/install
	$(call on-kubernetes,TestKubernetes)

.PHONY: signon
signon: build tools-helm ## The console behind oauth2-proxy and Keycloak, and a worker's pod with a projected token, which needs root
	@scripts/install-tool keycloak oauth2-proxy npm-tests
	WRIT_LONG=1 WRIT_NODE='$(CURDIR)/dist/writ' go test -C test/console -v -vet=off -count=1 -timeout=20m -run '^TestBehindOAuth2Proxy$$' . | $(results)
	@test/ship/kubernetes/install
	$(call on-kubernetes,TestKubernetesSignOn)

##@ Fault tests (docs/internals/fault-testing.md)

# -v prints what each case did and measured. The cases that run side by side wait most of
# the time: six of them keep two cores busy.
chaos-test = go test -v -vet=off -count=1 -parallel 6 -timeout=30m -run '$(chaos-cases)' ./test/chaos | $(results)

.PHONY: chaos
chaos: chaos-beside chaos-alone ## Inject random faults into real processes under load, then audit the data

.PHONY: chaos-beside
chaos-beside: ## The cases of "make chaos" that run side by side
	CHAOS_ONLY=beside $(chaos-test)

# These need what the combined test cannot imitate: a kernel, the binary of another release, or changing credentials.
.PHONY: chaos-quick
chaos-quick: chaos-cases = ^Test(ReleaseHasNoFaultPoints|KillsInMidRelay|Chaos.*|GRPC.*|Rotation|Process(Nemesis|FullDisk|Upgrade|UpgradeToNext|Migration|ForcedRecovery))$$
chaos-quick: ## The cases of "make chaos" that "make ci" runs
	$(chaos-test)

.PHONY: compose
compose: build ## Clusters and new projects under Docker Compose
	$(with-docker) env WRIT_NODE='$(CURDIR)/dist/writ' go test -v -vet=off -count=1 -parallel 4 -timeout=30m $(call cached-link,plain) -run '^TestCompose' ./test/sdk | $(results)
	$(with-docker) go test -v -vet=off -count=1 -timeout=30m -run '^TestCompose$(if $(CHAOS_LONG),,(FileIsDerived|NeedsNoFlags|TransfersUnderKills))' ./test/chaos | $(results)

.PHONY: chaos-alone
chaos-alone: ## The cases of "make chaos" that measure pauses and throughput; needs an idle machine
	CHAOS_ONLY=alone WRIT_TIMING=1 $(chaos-test)

.PHONY: chaos-long
chaos-long: ## "make chaos" with its full numbers, and on containers
	@CHAOS_LONG=1 $(MAKE) chaos

# The simulation, the combined test and the tests under Docker Compose have targets of their own.
.PHONY: long
long: build tools-interop tools-libraries ## The long form of every test that reads WRIT_LONG
	@if command -v mvn >/dev/null; then scripts/install-tool debezium keycloak; fi
	@export WRIT_LONG=1; go run ./test/helpers/longtests $$(go list -f '{{.Dir}}' ./... | grep -vE '/test/(combined|sim)$$') | $(call run-found,2,-skip '^TestCompose')
	WRIT_LONG=1 go test -vet=off -count=1 -timeout=1h ./test/evolution -seed 0

.PHONY: sim
sim: ## Simulated clusters under virtual time, SEEDS=100, or SEED= for one of them; WRIT_LONG=1 adds the slow tests
	SIM_SEEDS=$(or $(SEEDS),100) SIM_SEED=$(SEED) go test -vet=off -count=1 -timeout=30m $(if $(WRIT_LONG),,-short) $(if $(SEED),-run '^TestSeeds$$') ./test/sim
	$(if $(WRIT_LONG)$(SEEDS),SIM_SEEDS=$(SEEDS) go test -vet=off -count=1 -timeout=30m -run '^TestSeeds$$' ./persistence/consensus)
	$(if $(WRIT_LONG),SIM_SEEDS=300 go test -vet=off -count=1 -timeout=30m -run '^TestLeadershipsComeToRest$$' ./sharding/cluster)

# These tests change Go's runtime, so they need one particular release of Go.
pinned-go     = scripts/with-pinned-go go
combined-test = overlay=$$($(pinned-go) run ./test/combined/overlay dist/overlay/$@); \
  COMBINED_SEEDS=$(or $(COMBINED_SEEDS),fixed) $(rare-gc) $(pinned-go) test -overlay "$$overlay" -vet=off -count=1 -timeout=0 ./test/combined

.PHONY: combined
combined: ## The generated test of the whole product: fixed seeds, or new ones for COMBINED_DURATION=1h
	$(combined-test) -run '^TestCombined$$'

.PHONY: power-cuts
power-cuts: ## Cut the power at each step of a split, a snapshot, a merge, a migration, a compaction and a restore; WRIT_LONG=1 also removes each sync
	$(combined-test) -v -run '^Test(PowerCuts$(if $(WRIT_LONG),|MissingSyncsAreNoticed))$$' | $(results)

.PHONY: faults
faults: tools-interop ## Kill processes at the fault points
	go test -tags faults -vet=off -count=1 -parallel 6 -timeout=30m -v ./test/faults | $(results)
	go test -tags faults -vet=off -count=1 -timeout=10m -v -run '^TestFault' ./cmd/node/node | $(results)
	go test -tags faults -vet=off -count=1 -timeout=60m -v -run '^TestKilledLeaders$(if $(WRIT_LONG),|^TestContract|^TestNATSReplicatedStream)' ./test/connectors | $(results)

.PHONY: mutants
mutants: ## Switch off one safeguard at a time: a test must notice
	$(pinned-go) test -tags mutants -vet=off -count=1 -parallel 8 -timeout=$(if $(WRIT_LONG),2h,30m) -v ./test/mutants | $(results)

.PHONY: model
model: ## Check the model of the protocol, docs/internals/model, where spin is installed
	@if command -v spin >/dev/null; then docs/internals/model/check; else echo 'SKIP model: spin is not installed'; fi

##@ Benchmarks (docs/internals/benchmarks.md)

.PHONY: bench
bench: ## Go benchmarks, COUNT=10 BENCH=.
	@{ grep -rl --include='*_test.go' '^func Benchmark' . || true; } | xargs -r -n1 dirname | sort -u | \
	  xargs -r go test -run='^$$' -bench='$(BENCH)' -benchmem -count=$(COUNT)

.PHONY: bench-compare
bench-compare: ## Go benchmarks against REF=, fails if allocations grow by more than GROWTH=5 percent
	@[ -n '$(REF)' ] || { echo 'say what to compare with: make bench-compare REF=main'; exit 2; }
	@scripts/install-tool benchstat
	@scripts/bench-compare '$(REF)' '$(BENCH)' '$(COUNT)' '$(GROWTH)'

.PHONY: peers
peers: build wallets ## Writ in turns with PostgreSQL, Redis, etcd, JetStream, DBOS and Restate, on a quiet machine; PEERS=-long for the steady state, PEERS=aged for old data, PEERS=-h lists options
	go build -o dist/ ./test/bench/ordernode ./test/bench/agednode
	scripts/build-agednode faults dist/agednode-faults
	scripts/build-agednode cold dist/agednode-cold
	go build -C test/bench/peers -mod=mod -o '$(CURDIR)/dist/peers' .
	@dist/peers $(PEERS)
	@$(if $(PEERS),,if [ "$$(id -u)" = 0 ]; then $(MAKE) peers-restate; else echo 'SKIP Restate: its network namespace needs root'; fi)

# $(call saga-workers,checkout,output) builds the order's workers in Go and TypeScript.
define saga-workers
rm -rf $(2)
cp -R $(1)/examples/sagas/typescript $(2)
cp -R $(1)/sdk/typescript/src/. $(2)/src/writ
tsc -p $(2)
go build -C $(1) -o '$(CURDIR)/$(2)/' ./examples/sagas/worker
endef

.PHONY: peers-programs
peers-programs: build
	@scripts/install-tool python nodejs npm-tests
	$(call saga-workers,.,dist/sagas)
	go build -C test/bench/peers -mod=mod -o '$(CURDIR)/dist/peers' .

.PHONY: peers-restate
peers-restate: peers-programs ## The order in Go, Python and TypeScript workers in turns with Restate, on a quiet machine; needs root
	@scripts/install-tool restate-server npm-ecosystem
	@dist/peers -restate $(PEERS)

.PHONY: peers-versions
peers-versions: peers-programs dist/release/$(RELEASE) ## Orders and commands at the same time as the last release, on a quiet machine
	@dist/peers -versions $(PEERS)

# dist/release has the last release's binary, workers and Python library, at their paths in a checkout.
dist/release/$(RELEASE):
	@git cat-file -e '$(RELEASE)^{commit}' || { echo 'this clone lacks the last release: run "git fetch --unshallow"'; exit 1; }
	@scripts/install-tool nodejs npm-tests
	rm -rf dist/release
	mkdir -p dist/release/source dist/release/dist
	git archive $(RELEASE) | tar -x -C dist/release/source
	git archive $(RELEASE) sdk/python examples/sagas/python | tar -x -C dist/release
	go build -C dist/release/source -ldflags '-s -w' -o ../dist/writ ./cmd/node
	$(call saga-workers,dist/release/source,dist/release/dist/sagas)
	rm -rf dist/release/source
	touch $@

.PHONY: peers-workers
peers-workers: tools-libraries ## Kinds in Go, Python and Node.js workers in turns with compiled ones and PostgreSQL, on a quiet machine
	go build -o dist/workerbench ./test/bench/workerbench
	go build -C test/bench/peers -mod=mod -o '$(CURDIR)/dist/peers' .
	tsc -p sdk/typescript
	@PYTHONPATH=sdk/python PYTHONDONTWRITEBYTECODE=1 dist/peers -workers -writ dist/workerbench $(PEERS)

# The binaries of the last release, which the benchmarks compare with.
dist/writ-$(RELEASE) dist/wallet-$(RELEASE) dist/load-$(RELEASE) dist/agednode-$(RELEASE) dist/agednode-$(RELEASE)-faults &: test/bench/wallet/main.go test/bench/agednode/main.go $(wildcard test/bench/load/*.go test/bench/load/*/*.go)
	@git cat-file -e '$(RELEASE)^{commit}' || { echo 'this clone lacks the last release: run "git fetch --unshallow"'; exit 1; }
	@release=$$(mktemp -d); trap 'rm -rf "$$release"' EXIT; \
	git archive $(RELEASE) | tar -x -C "$$release"; \
	mkdir -p "$$release/test/bench"; \
	cp -r test/bench/wallet test/bench/load test/bench/agednode "$$release/test/bench/"; \
	cp -r test/proto "$$release/test/"; \
	go build -C "$$release" -o '$(CURDIR)/dist/writ-$(RELEASE)' ./cmd/node; \
	go build -C "$$release" -o '$(CURDIR)/dist/load-$(RELEASE)' ./test/bench/load; \
	go build -C "$$release" -o '$(CURDIR)/dist/agednode-$(RELEASE)' ./test/bench/agednode; \
	(cd "$$release"; '$(CURDIR)/scripts/build-agednode' faults '$(CURDIR)/dist/agednode-$(RELEASE)-faults'); \
	go build -C "$$release" -o '$(CURDIR)/dist/wallet-$(RELEASE)' ./test/bench/wallet

.PHONY: wallets
wallets: dist/wallet-$(RELEASE)
	go build -o dist/wallet ./test/bench/wallet
	@ln -f dist/wallet-$(RELEASE) dist/wallet-release
	@ln -f dist/writ-$(RELEASE) dist/writ-release
	@ln -f dist/agednode-$(RELEASE) dist/agednode-release
	@ln -f dist/agednode-$(RELEASE)-faults dist/agednode-release-faults

.PHONY: soak
soak: build wallets ## The steady state against its targets, over an hour on a quiet machine with Docker; SOAK='-rows steady', SOAK=-h lists options
	go build -o dist/ ./test/bench/soak ./test/bench/load ./test/bench/agednode
	@ln -f dist/load-$(RELEASE) dist/load-release
	@dist/soak $(SOAK)

.PHONY: soak-short
soak-short: build ## Three minutes of load on a million entities in a 512 MiB container: no kill, no refusal
	@$(with-docker) sh -c 'docker info >/dev/null 2>&1 || { echo "SKIP soak-short: no Docker engine answers"; exit; }; \
	  go run ./test/bench/soak -rows keys -keys 2000000 -duration 3m -memory-mb 512 -survival -out dist/soak-short'

##@ Continuous integration

# What "make ci" runs after "make test", two stages at a time; scripts/stages explains + and -.
# Cheap stages run first, and tests that judge wall-clock time run nightly. These stages need the machine to themselves:
# - test-rest and test-slow have many clusters in one process, which beside dozens of node processes gets too
#   little CPU time to keep its leaders.
# - pages and projects run commands with their default timeouts.
# - console: Chromium cancels its requests whenever Docker adds or removes a network interface.
static-stages := -check-generate -compat -chart -lint-sdk -docs -lint
mixed-stages  := test-16k test-next test-peers -power-cuts -sim test-release chaos-quick -combined faults compose $(addprefix -,$(side-lints))
final-stages  := +pages +projects +console +race
ci-stages     := $(static-stages) +test-rest $(mixed-stages) +test-slow $(final-stages)

.PHONY: ci
ci: tools build ## Everything that must pass for each change
	@CI=1 scripts/stages 2 +test $(ci-stages)

.PHONY: ci-rest
ci-rest: tools build ## "make ci" without "make test", after that has just run
	@CI=1 scripts/stages 2 $(ci-stages)

.PHONY: ci-tests ci-faults ci-checks
ci-tests: tools-test tools-libraries build ## A third of "make ci": the quick and the slow tests
	@CI=1 scripts/stages 2 +test +test-rest +test-slow
ci-faults: tools-test tools-libraries build ## A third of "make ci": the fault tests, and those of other versions
	@CI=1 scripts/stages 2 $(mixed-stages)
ci-checks: tools build ## A third of "make ci": linters, the manual, projects, the console and the race detector
	@CI=1 scripts/stages 2 $(static-stages) $(final-stages)

# The nightly run repeats tests at full size and with new random inputs, and judges wall-clock time:
# - chaos-beside: all cases, with more rounds and longer faults; they need both cores
# - faults: every point of a split, and 10,000 events for each connector
# - mutants: runs them, also against the simulation and the combined test; "make ci" only checks that they apply
# - sim, combined, fuzz: new seeds and inputs
# - power-cuts: also removes each sync in turn
# - model: the formal model, which no change to the code affects
# - ship: manifests, packages, a whole release, and a new project in containers
# - machines: the Debian package under systemd on three emulated machines, with power cuts under load
# - new-postgres: the tests that use PostgreSQL, on its newest release
# - kubernetes: the procedures of the Helm chart, under load
# - signon: the console behind oauth2-proxy, and a worker's pod with a projected token
# - test-ecosystem: the libraries with other people's packages and runtimes
# - portable, cross, wine, arm64: other platforms, as far as Linux on amd64 can imitate them
# - race: also the stores, the replicas and the slow tests
# - long: the long forms of all other tests, three Kafka brokers with kills, Debezium, and renewals with Keycloak
# - timing, chaos-alone: limits on latency, pauses and CPU, on an idle machine
# - soak-short: a node under load in a small container
NIGHTLY := +chaos-alone +timing +soak-short +chaos-beside +compose faults -combined long -sim -power-cuts mutants -fuzz -model ship machines new-postgres kubernetes signon test-ecosystem portable -cross wine arm64 race
# What does not fit into one night takes turns. Nights 1 to 6 each run a sixth of the mutants, and 30 seeds of the combined
# test. Night 7 runs no mutants, but the 200 seeds in which every rare event must occur. Each night also runs a seventh of
# the packages with fuzz tests, of the removed syncs, and of the long tests' fixed seeds.
NIGHT ?= $(shell date -u +%u)
nightly-seeds  = $(if $(filter 7,$(NIGHT)),200,30)
nightly-names  = $(patsubst +%,%,$(patsubst -%,%,$(NIGHTLY)))
nightly-stages = $(if $(STAGES),$(filter $(foreach s,$(STAGES),$(s) +$(s) -$(s)),$(NIGHTLY)),$(filter-out $(if $(filter 7,$(NIGHT)),mutants),$(NIGHTLY)))
nightly-typos  = $(filter-out $(nightly-names),$(STAGES))

.PHONY: nightly
nightly: $(if $(filter +chaos-beside faults long,$(nightly-stages)),tools-servers) tools-libraries build ## Full-size runs, new seeds, fuzzing and timing; STAGES='sim fuzz' runs only those stages
	$(if $(nightly-typos),$(error no nightly stage $(nightly-typos); the stages are: $(nightly-names)))
	@first=$$(date +%s); seeds=$$first-$$((first + $(nightly-seeds) - 1)); \
	echo "night $(NIGHT) of 7: 500 seeds of the simulation from $$first, and the seeds $$seeds of the combined test"; \
	WRIT_LONG=1 CHAOS_LONG=1 SIM_FIRST=$$first SEEDS=500 COMBINED_SEEDS=$$seeds MUTANTS_TURN=$(NIGHT) WRIT_NIGHT=$(NIGHT) \
	  RACE='./actors/... ./persistence/... ./sharding/...' scripts/stages 2 $(nightly-stages)

##@ Packages and releases (docs/internals/releasing.md)

.PHONY: manifests
manifests: tools-helm ## Copy the alert rules into the Helm chart, and generate deploy/kubernetes from it
	cp deploy/prometheus/rules.yml deploy/helm/writ
	scripts/manifests bin/helm deploy/kubernetes

.PHONY: vulncheck
vulncheck: ## Look for known vulnerabilities in the code that the binary calls; needs the network, or VULNDB=file:///A/COPY
	@scripts/install-tool govulncheck
	bin/govulncheck $(if $(VULNDB),-db '$(VULNDB)') ./cmd/node

# A binary for another platform gets a directory of its own, so that dist/writ still runs here.
platform = $(shell go env GOOS)_$(shell go env GOARCH)
packaged = $(if $(filter $(shell go env GOHOSTOS)_$(shell go env GOHOSTARCH),$(platform)),dist/writ,dist/$(platform)/writ$(shell go env GOEXE))

.PHONY: package
package: tools-libraries ## A Debian package, an archive, and wheels and npm archives with and without the binary, of the working tree, in dist/
	$(if $(filter dist/writ,$(packaged)),@$(MAKE) --no-print-directory build,go build -ldflags '$(ldflags)' -o $(packaged) ./cmd/node)
	@scripts/package $(packaged) dist
	@scripts/package-sdk dist $(packaged)

.PHONY: fixtures
fixtures: ## Let a new release in test/releases/releases.txt write the data that test/releases opens
	WRIT_FIXTURES=write go test -vet=off -count=1 -timeout=30m ./test/releases

.PHONY: release
release: tools-libraries ## Binary, packages, archives, module and image of TAG=v0.14.0
	@scripts/release '$(TAG)'

##@ Run a cluster

.PHONY: demo
demo: build ## See it work: three nodes, a command sent twice, a node killed under load; Ctrl-C ends it
	@examples/demo dist/writ dist/transfers

.PHONY: image
image: ## Container image from scratch, nothing pulled
	GOOS=linux go build -ldflags '$(ldflags)' -o dist/linux_$(shell go env GOARCH)/writ ./cmd/node
	scripts/image dist/linux_$(shell go env GOARCH)/writ '$(IMAGE)'

.PHONY: up
up: build image ## Three nodes with docker-compose, and wait until they are ready
	WRIT_IMAGE='$(IMAGE)' $(compose) up -d --remove-orphans
	@for http in 7401 7411 7421; do dist/writ health --http 127.0.0.1:$$http --wait 60s; done
	@echo 'clients: --addr 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420'
	@echo 'console: http://127.0.0.1:7401/console/'

.PHONY: grow
grow: ## Add a fourth node to the nodes of "make up"
	WRIT_IMAGE='$(IMAGE)' $(compose) --profile grow up -d --no-recreate n4

.PHONY: down
down: ## Stop the nodes of "make up"; their volumes stay
	WRIT_IMAGE='$(IMAGE)' $(compose) --profile grow --profile mirror down

##@ Clean up

.PHONY: clean
clean: ## Remove build results; tools and data stay
	rm -rf dist coverage.out

.PHONY: purge
purge: clean ## Remove dist/, data/, and the containers, volumes, networks, images and temporary directories of Writ; tools stay
	@scripts/purge '$(IMAGE)'

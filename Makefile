# "make help" lists the targets. Most of the work is in scripts/stage, which has one script for each stage.
# STAGES='a b' selects stages of generate, lint, ci, nightly and bench. A stage also runs by itself: scripts/stage/sim.

SHELL     := scripts/shell
MAKEFLAGS += --no-builtin-rules

IMAGE ?= writ:dev

.PHONY: all help build install demo image up grow down clean purge generate fmt lint docs test test-full pages chaos \
  ci nightly bench package release vulncheck

ldflags = -ldflags "$$(scripts/ldflags)"
compose = $$(docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)
# A user's own .env may lack the project's name, and under another name the volumes would be empty.
compose += $(if $(COMPOSE_PROJECT_NAME)$(shell grep -s '^COMPOSE_PROJECT_NAME=' .env),,-p writ)

# $(call select,all stages,default stages) gives the stages that STAGES names, in the order of the first list.
# A name that begins with ci- stands for the stages in the variable of that name.
select  = $(if $(unknown),$(error "make $@" has no stage $(unknown); its stages are: $(call names,$(1))),$(if $(STAGES),$(chosen),$(2)))
names   = $(patsubst +%,%,$(patsubst -%,%,$(1)))
wanted  = $(call names,$(foreach s,$(STAGES),$(or $(if $(filter ci-%,$(s)),$($(s))),$(s))))
chosen  = $(filter $(foreach s,$(wanted),$(s) +$(s) -$(s)),$(1))
unknown = $(filter-out $(call names,$(1)),$(wanted))
# $(call in-turn,default stages,further stages) runs stages one after the other, until one fails.
in-turn = for stage in $(call select,$(1) $(2),$(1)); do scripts/stage/$$stage; done

.DEFAULT:
	@$(error there is no target $@: $(if $(wildcard scripts/stage/$@),run that stage as scripts/stage/$@,"make help" lists them))

##@ Use

all: build lint test ## Build, lint and test

help: ## Show this list
	@awk -F ':.*## ' '/^##@ / { group = substr($$0, 5) } /^[a-z-]+:.*## / { printf "%-8s %-10s %s\n", group, $$1, $$2; group = "" }' Makefile

# The compiler needs less CPU time if it collects garbage less often.
build: ## Build the static binary dist/writ
	@[ -e dist/writ ] || echo 'Building Writ. The first time this takes a few minutes.'
	GOGC=400 go build $(ldflags) -o dist/writ ./cmd/node
	GOGC=400 go build $(ldflags) -o dist/ ./examples/transfers

install: ## Install the binary, as "go install" does
	go install $(ldflags) ./cmd/writ

demo: build ## Show three nodes, a command sent twice, and a failover
	@examples/demo dist/writ dist/transfers

image: ## Build a container image, without pulling one
	GOOS=linux go build $(ldflags) -o dist/linux_$$(go env GOARCH)/writ ./cmd/node
	scripts/image dist/linux_$$(go env GOARCH)/writ '$(IMAGE)'

up: build image ## Start three nodes with Docker Compose
	WRIT_IMAGE='$(IMAGE)' $(compose) up -d --remove-orphans
	@for http in 7401 7411 7421; do dist/writ health --http 127.0.0.1:$$http --wait 60s; done
	@echo 'clients: --addr 127.0.0.1:7400,127.0.0.1:7410,127.0.0.1:7420'
	@echo 'console: http://127.0.0.1:7401/console/'

grow: ## Add a fourth node to them
	WRIT_IMAGE='$(IMAGE)' $(compose) --profile grow up -d --no-recreate n4

down: ## Stop the nodes, and keep their volumes
	WRIT_IMAGE='$(IMAGE)' $(compose) --profile grow --profile mirror down

clean: ## Remove build results, and keep tools and data
	rm -rf dist coverage.out

purge: clean ## Also remove data/ and Writ's containers, volumes and images
	@scripts/purge '$(IMAGE)'

##@ Change

generate: ## Generate code, pages and manifests (STAGES=reference)
	@$(call in-turn,protos manifests snippets reference,fixtures lock-python lock-node)

fmt: ## Format the Go and Python code
	@scripts/stage/fmt

side-lints := lint-ship lint-console lint-peers lint-vendors

lint: ## Lint all languages and modules (STAGES=lint-sdk)
	@$(call in-turn,lint lint-sdk $(side-lints))

docs: ## Build the manual as a site, in dist/site
	@scripts/stage/docs

test: ## Run the quick tests of the core, and kill a real node
	@scripts/stage/test

test-full: ## Run the quick and the slow tests of all packages
	@scripts/stage/test-full

pages: ## Run the manual's commands and check its links (PAGE=backup)
	@scripts/stage/pages

chaos: ## Inject faults into real processes, and audit the data
	@scripts/stage/chaos-beside
	@scripts/stage/chaos-alone

##@ Suites

# Two stages run at a time; scripts/stages explains + and -. Cheap stages run first, and tests that judge wall-clock
# time run nightly. These stages need the machine to themselves:
# - test-rest and test-slow have many clusters in one process, which beside dozens of node processes gets too
#   little CPU time to keep its leaders.
# - pages, and at night projects, run commands with their default timeouts.
# - console: Chromium cancels its requests whenever Docker adds or removes a network interface.
first-checks := -check-generate -compat -chart -lint-sdk -docs -lint
last-checks  := +pages +console +race
ci-faults    := test-16k test-next -sim test-release chaos-quick -combined faults compose $(addprefix -,$(side-lints))
# .ci/run runs "make test", and then ci-rest. The hosted CI has one job each for ci-tests, ci-faults and ci-checks.
ci-rest      := $(first-checks) +test-rest $(ci-faults) +test-slow $(last-checks)
ci-tests     := +test +test-rest +test-slow
ci-checks    := $(first-checks) $(last-checks)
ci-stages     = $(call select,+test $(ci-rest),+test $(ci-rest))

# What several stages share is installed and built before they run side by side.
shared = source scripts/stage.bash; install_libraries; build

ci: ## Run all that a change must pass (STAGES='lint race')
	@scripts/install-tool $(if $(filter -lint,$(ci-stages)),buf protoc-gen-go protoc-gen-go-grpc golangci-lint) gotestsum
	@$(shared)
	@CI=1 scripts/stages 2 $(ci-stages)

# The nightly run repeats tests at full size and with new random inputs, and judges wall-clock time. What does not fit
# into one night takes turns. Nights 1 to 6 each run a sixth of the mutants, and 30 seeds of the combined test. Night 7
# runs no mutants, but the 200 seeds in which every rare event must occur. Each night also runs a seventh of the
# packages with fuzz tests, of the removed syncs, and of the long tests' fixed seeds.
NIGHT ?= $(shell date -u +%u)
all-nights := +chaos-alone +timing +soak-short +chaos-beside +compose +projects faults -combined long -sim -power-cuts mutants \
  -fuzz -model ship machines new-postgres kubernetes signon test-ecosystem test-peers portable -cross wine arm64 race
tonight     = $(call select,$(all-nights),$(filter-out $(if $(filter 7,$(NIGHT)),mutants),$(all-nights)))

# The second S3 server and the old release of NATS take minutes to build.
nightly: ## Run long tests, new seeds and fuzzing (STAGES='sim fuzz')
	@$(if $(filter +chaos-beside faults long,$(tonight)),scripts/install-tool versitygw nats-server)
	@$(shared)
	@first=$$(date +%s); seeds=$$first-$$((first + $(if $(filter 7,$(NIGHT)),200,30) - 1)); \
	echo "night $(NIGHT) of 7: 500 seeds of the simulation from $$first, and the seeds $$seeds of the combined test"; \
	WRIT_LONG=1 CHAOS_LONG=1 SIM_FIRST=$$first SEEDS=500 COMBINED_SEEDS=$$seeds MUTANTS_TURN=$(NIGHT) WRIT_NIGHT=$(NIGHT) \
	  RACE='./actors/... ./persistence/... ./sharding/...' scripts/stages 2 $(tonight)

bench: ## Run the Go benchmarks, or others (STAGES='peers soak')
	@$(call in-turn,bench,bench-compare cover peers-programs peers peers-restate peers-versions peers-workers soak)

##@ Release

package: ## Build packages of the working tree, in dist/
	@scripts/stage/package

release: ## Build the packages and the image of a tag (TAG=v0.14.0)
	@scripts/stage/release

# This needs the network, or VULNDB=file:///A/COPY.
vulncheck: ## Look for known vulnerabilities in the binary's code
	@scripts/install-tool govulncheck
	bin/govulncheck $(if $(VULNDB),-db '$(VULNDB)') ./cmd/node

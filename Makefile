# Development tasks. `make help` lists them.

GO ?= go
# Tools are built from the sources that ops/tools/go.mod pins. buf would take minutes to build, so it comes from npm.
BUF := ops/tools/node_modules/.bin/buf
# These modules keep heavy dependencies such as etcd's server out of the product's go.mod.
# Those that need Kubernetes take too long to build for continuous integration.
NESTED := $(filter-out tests/kubernetes tests/planes,$(patsubst %/go.mod,%,$(wildcard tests/*/go.mod))) ops/release ops/terraform examples/orders/go
# Releases pin the Go version, to be reproducible. Go downloads it if necessary.
RELEASE_GO := go1.27.5
# The target platforms and output directory of `make release`.
PLATFORMS ?= linux/amd64,linux/arm64,darwin/amd64,darwin/arm64
RELEASE_DIR ?= bin/release
# Where `make install-terraform` puts the provider.
TERRAFORM_PLUGINS ?= $(HOME)/.terraform.d/plugins
# The OpenTofu or Terraform binary for `make test-terraform` and `make test-release`.
TOFU ?= $(shell command -v tofu || echo $(CURDIR)/bin/opentofu/bin/tofu)
MINIO ?= $(CURDIR)/bin/minio/bin/minio
# The TypeScript SDK.
TS := sdk/ts
# The Python SDK, and the interpreter that Debian's Python packages are installed for.
PY := sdk/python
PYTHON ?= /usr/bin/python3
IN_PY := cd $(PY) && PYTHONPATH=src
# The console files that the binary embeds, built from $(TS)/console.
CONSOLE_PAGE := $(CURDIR)/gateway/services/console/page
# How long `make fuzz` runs each fuzz test.
FUZZTIME ?= 30s
# How long `make chaos-disk` starts new fault schedules.
DISKTIME ?= 15m
# How many fault schedules `make chaos-availability` runs.
SCHEDULES ?= 100
# How many schedules that lose each region in turn it runs afterwards.
REGION_SCHEDULES ?= 12
# How long `make test-determinism` tries new seeds.
DETERMINISMTIME ?= 20m
# How long `make soak` runs. Resource growth is checked only in runs of 25m or more.
SOAKTIME ?= 30m
HOSTILE_SEEDS ?= 4
HOSTILE_TIME ?= 10s
# The releases, oldest first: two snapshots, 0.2.0, 0.3.0, 0.4.0 and 0.5.0. `make test-upgrade` upgrades from each.
RELEASED := 1871503 a75e774 d332e564 7fe61c4a b1fd5db8 06d10d90
LAST_RELEASE := bin/released/$(lastword $(RELEASED))/flotilla
# The stages of `make chaos` and `make release-check`.
CHAOS_STAGES := chaos-clusters chaos-etcd chaos-processes chaos-links chaos-disk chaos-availability chaos-operations test-upgrade
RELEASE_STAGES := test-integration test-race cross-compile test-openapi test-terraform test-minio test-pydantic test-python-hosts test-runtimes test-applications test-console endure-python \
	test-determinism $(CHAOS_STAGES) soak test-chart test-control-plane test-release
# The first release of the Terraform provider. Tests upgrade from it, and use it to send values that later releases reject in the plan.
FIRST_PROVIDER := bin/released/7fe61c4a/terraform-plugins
# Where `make test-applications` keeps the programs that it installs, and their logs.
APPLICATIONS := $(CURDIR)/bin/applications
# The timeout per package. Cluster tests that share two slow cores can exceed
# Go's default of ten minutes.
TEST_TIMEOUT := 20m
# Cluster tests mostly wait, so run one more package than there are CPUs.
PACKAGES := $(shell echo $$(($$(getconf _NPROCESSORS_ONLN) + 1)))

# $(call need,PROGRAM,PACKAGE) installs a Debian package unless PROGRAM is already in the PATH.
need = command -v $(1) >/dev/null || { apt-get update -qq && apt-get install -y -qq --no-install-recommends $(2) >/dev/null; } || \
	{ echo "install $(2), which the tests need"; exit 1; }

# $(call need-modules,MODULES,PACKAGES) does the same for Python modules.
need-modules = $(PYTHON) -c 'import importlib.util, sys; sys.exit(not all(map(importlib.util.find_spec, sys.argv[1:])))' $(1) 2>/dev/null || \
	{ apt-get update -qq && apt-get install -y -qq --no-install-recommends $(2) >/dev/null; } || \
	{ echo "install $(2), which the tests need"; exit 1; }

# $(call need-commit,COMMIT) fails unless the clone contains a release.
need-commit = git cat-file -e '$(1)^{commit}' || { echo "this clone lacks release $(1): run git fetch --unshallow"; exit 1; }

# The slowest packages start first, so that the others fill the gaps. Those that mostly wait run beside the TypeScript and Python suites.
SLOWEST := ./sdk/go ./gateway ./gateway/pipeline/peer ./gateway/protocols/etcd ./ops/cli ./placement/catalog \
	./shards/host ./gateway/pipeline/meter ./shards/store ./shards/procedures/config/document ./tests/model
# The slowest system tests. They would nearly double the duration of `make test`, so `make test-system` runs them.
SYSTEM := ./tests/e2e ./tests/chaos ./tests/linear ./tests/isolation
# The packages whose integration tests `make test-manual` runs.
MANUAL := ./tests/tidy ./tests/docs
# The packages that `make test-race` covers, and the cluster tests through which it covers a whole node.
CONCURRENT := ./internal/... ./gateway/outbound/egress ./gateway/outbound/webhook ./ops/node/proxyprotocol ./placement/catalog/... ./gateway/protocols/etcd ./gateway/pipeline/internal/gather ./gateway/pipeline/intercept ./gateway/pipeline/meter ./gateway/pipeline/route ./gateway/pipeline/unread ./gateway/pipeline/watching \
	./gateway/pipeline/peer ./gateway/pipeline/shared ./placement ./sdk/go ./shards/host/... ./shards/raft/raftlog ./shards/store/... ./shards/raft/transport ./shards/turns ./shards/watch
CONCURRENT_CLUSTERS := TestRollingRestartFailsNoCall|TestWipedNodeGetsNewReplicas
# It also runs the tests that depend on cgo, because it is the only target that builds with it.
CGO_TESTS := TestMemoryIsDividedAmongCachesAndMemTables|TestConfiguredCacheSizeIsUsed|TestContainerKeepsMemoryHeadroom
# The seed of randomized tests. `make chaos` and a plain `go test` use random ones.
SEED ?= 1
# rapid reads its seed too early for Go's test cache to notice it.
TESTFLAGS ?= $(if $(filter-out 1,$(SEED)),-count=1)
# Tests and linters share one build. Like a release it has no cgo, which also makes linking fast. It has no debug information.
# With the tag, the same binary serves the tests that inject faults. Integration tests run the binary without the tag.
TEST_BUILD := CGO_ENABLED=0 GOGC=400 GOFLAGS='$(strip $(shell $(GO) env GOFLAGS) -gcflags=all=-dwarf=false -tags=faults)'
PROGRAM := $(CURDIR)/bin/flotilla
FAULTS_PROGRAM := $(CURDIR)/bin/faults/flotilla
TEST_ENV := FLOTILLA_SEED=$(SEED) RAPID_SEED=$(SEED) FLOTILLA_PROGRAM=$(FAULTS_PROGRAM)
INTEGRATION_ENV := $(TEST_ENV) FLOTILLA_PROGRAM=$(PROGRAM) FLOTILLA_INTEGRATION=1
# Runs Go tests with a line of progress for each package. TESTFLAGS=-count=1 ignores cached results. `make lint` runs go vet.
GOTESTSUM := $(CURDIR)/bin/gotestsum
GO_TEST = $(GOTESTSUM) --format pkgname --format-hide-empty-pkg -- -vet=off -p $(PACKAGES) -parallel $(PACKAGES) -timeout $(TEST_TIMEOUT) $(TESTFLAGS)
# Listing the packages that have tests avoids building those that have none, such as the cloud clients.
TESTED = $$($(GO) list -e -find -tags=faults -f '{{if or .TestGoFiles .XTestGoFiles}}{{.Dir}}{{end}}' ./...)
# `make test` keeps its temporary files in memory, unless TMPDIR is set or space is short. That saves a quarter of a cluster
# test's CPU time. The other targets use the disk.
IN_MEMORY = $(if $(TMPDIR),,$(shell grep -s ' /dev/shm ' /proc/mounts | grep -qv noexec && \
	df -Pk /dev/shm | awk 'NR == 2 && $$4 > 6 * 2^20 { print "TMPDIR=/dev/shm" }'))
LINT := $(TEST_BUILD) GOMEMLIMIT=4GiB $(GO) tool -modfile=$(CURDIR)/ops/tools/go.mod golangci-lint
SSO_MODULES := tests/sso/node_modules/.package-lock.json
TS_MODULES := $(TS)/node_modules/.package-lock.json

.DEFAULT_GOAL := help

.PHONY: help
help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "%-18s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

$(BUF): ops/tools/package-lock.json
	npm ci --prefix ops/tools --no-audit --no-fund
	@touch $@

$(TS_MODULES): $(TS)/package-lock.json
	cd $(TS) && npm ci --no-audit --no-fund
	@touch $@

$(SSO_MODULES): tests/sso/package-lock.json
	npm ci --prefix tests/sso --no-audit --no-fund
	@touch $@

$(GOTESTSUM): ops/tools/go.mod
	$(TEST_BUILD) $(GO) build -modfile=ops/tools/go.mod -o $@ gotest.tools/gotestsum

# Go decides whether a binary is up to date. All suites of a run share it.
.PHONY: program faults-program
program:
	$(TEST_BUILD) $(GO) build -tags= -ldflags=-w -o $(PROGRAM) ./ops/cmd/flotilla

faults-program:
	@echo "Building flotilla. The first build takes a few minutes."
	@$(TEST_BUILD) $(GO) build -ldflags=-w -o $(FAULTS_PROGRAM) ./ops/cmd/flotilla

.PHONY: setup
setup: $(BUF) ## Download dependencies and build the tools
	$(GO) mod download
	$(GO) mod download -modfile=ops/tools/go.mod
	$(LINT) version

.PHONY: generate
generate: $(BUF) ## Generate the Go and TypeScript protobuf code, the console, the OpenAPI description and Python's blocking classes
	$(BUF) generate
	cd $(TS) && npm ci --no-audit --no-fund
	$(BUF) generate --template $(TS)/buf.gen.yaml
	cd $(TS) && node console/build.js $(CONSOLE_PAGE)
	$(GO) generate ./proto/wire ./gateway/services/console ./gateway/protocols/openapi
	$(PYTHON) $(PY)/generate.py

.PHONY: fmt
fmt: $(BUF) ## Format Go and proto files
	$(LINT) fmt
	$(BUF) format --write

.PHONY: lint
lint: $(BUF) lint-breaking ## Lint Go, proto, TypeScript and Python files; the first run takes several minutes
	$(BUF) lint
	$(BUF) format --diff --exit-code
	$(LINT) run
	$(LINT) run --build-tags=nofaults ./shards/fault ./shards/store
	@set -e; for module in $(filter-out tests/conformance,$(NESTED)); do echo "lint $$module"; (cd "$$module" && $(LINT) run); done
	cd tests/conformance && $(TEST_BUILD) $(GO) vet ./...
	$(MAKE) lint-ts lint-python

.PHONY: lint-breaking
lint-breaking: $(BUF) ## Check that the proto files are compatible with the last release
	@$(call need-commit,$(lastword $(RELEASED)))
	git archive $(lastword $(RELEASED)) buf.yaml proto | $(BUF) breaking --against '-#format=tar'

.PHONY: lint-workflows
lint-workflows: ## Check the GitHub Actions workflows
	$(TEST_BUILD) $(GO) run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12

.PHONY: vulncheck
vulncheck: ## Check the binaries and the Terraform provider for known vulnerabilities; downloads the Go vulnerability database
	@set -e; for module in . ops/terraform; do $(GO) -C $$module run golang.org/x/vuln/cmd/govulncheck@v1.11.0 ./...; done

.PHONY: lint-ts
lint-ts: $(BUF) $(TS_MODULES) ## Check the TypeScript SDK, the console and the sample, and that their generated files are up to date
	cd $(TS) && npm run check
	cd $(TS) && npx tsc -p $(CURDIR)/tests/examples && npx biome ci --config-path=biome.json $(CURDIR)/examples/orders/typescript/*.ts
	@set -e; fresh=$$(mktemp -d); trap 'rm -rf "$$fresh"' EXIT; $(BUF) generate --template $(TS)/buf.gen.yaml -o "$$fresh"; \
		(cd $(TS) && node console/build.js "$$fresh/page"); \
		diff -r "$$fresh/$(TS)/src/gen" $(TS)/src/gen && diff -rq "$$fresh/page" $(CONSOLE_PAGE) || { echo "run make generate"; exit 1; }

.PHONY: lint-python
lint-python: ## Check the types and the style of the Python SDK and the sample
	@$(call need-modules,httpx mypy flake8,python3-httpx python3-mypy python3-flake8)
	$(IN_PY) $(PYTHON) -m flake8 . $(CURDIR)/tests/sqs/testdata $(CURDIR)/examples/orders/python/*.py
	cd $(PY) && $(PYTHON) -m mypy
	cd $(PY) && MYPYPATH=src $(PYTHON) -m mypy $(CURDIR)/examples/orders/python/*.py

.PHONY: test
test: ## Test the Go packages and the three SDKs, except for the packages of test-system
	@$(call need,curl,curl)
	@$(MAKE) --no-print-directory -j3 faults-program $(TS_MODULES) python-modules
	@$(IN_MEMORY) MAKE='$(MAKE)' tests/run.sh test-go+test-ts+test-python

.PHONY: third-party-programs
third-party-programs:
	@$(call need,promtool,prometheus)
	@$(call need,nginx,nginx-light)
	@$(call need,haproxy,haproxy)
	@$(call need,dig,bind9-dnsutils)
	@$(call need,curl,curl)

# These tests run alone. They start many clusters, whose nodes give up joining if compilers use up the CPUs and the disk.
.PHONY: test-manual
test-manual: $(BUF) $(SSO_MODULES) $(TS_MODULES) $(GOTESTSUM) third-party-programs wheel-modules program ## Run the commands in the manual, and check that the generated code is up to date
	@$(IN_MEMORY) $(TEST_BUILD) $(INTEGRATION_ENV) $(GO_TEST) -p 1 -count=1 -run '^TestIntegration' $(MANUAL)

.PHONY: test-integration
test-integration: $(BUF) $(SSO_MODULES) $(TS_MODULES) $(GOTESTSUM) browser third-party-programs wheel-modules program ## Test with third-party software: a browser, Prometheus, proxies, etcd, the cloud SDKs and packaging tools
	@$(call need-modules,botocore,python3-botocore)
	npm ci --prefix tests/sqs --no-audit --no-fund
	@MAKE='$(MAKE)' tests/run.sh test-programs+test-modules test-browser+test-wheel

.PHONY: test-go
test-go: $(GOTESTSUM) faults-program
	@$(TEST_BUILD) $(TEST_ENV) $(GO_TEST) $(SLOWEST) $$(echo "$(TESTED)" | grep -v $(SYSTEM:.%=-e '%$$'))

.PHONY: test-system
test-system: $(GOTESTSUM) faults-program $(LAST_RELEASE) $(TS_MODULES) python-modules ## Run the end-to-end tests, and test tenant isolation, clusters with faults and a rolling upgrade
	@$(IN_MEMORY) MAKE='$(MAKE)' tests/run.sh test-system-packages test-many-tenants test-hostile

.PHONY: test-many-tenants
test-many-tenants: $(GOTESTSUM) faults-program
	@$(TEST_BUILD) $(TEST_ENV) FLOTILLA_MANY_TENANTS=1 $(GO_TEST) -run '^TestTopFindsTheNoisyTenant$$' ./tests/protocols

.PHONY: test-hostile
test-hostile: $(GOTESTSUM) faults-program ## Run a hostile tenant beside a quiet one on a small node, with HOSTILE_SEEDS seeds for HOSTILE_TIME each
	@$(TEST_BUILD) $(TEST_ENV) FLOTILLA_HOSTILE_SEEDS=$(HOSTILE_SEEDS) FLOTILLA_HOSTILE_TIME=$(HOSTILE_TIME) $(GO_TEST) -count=1 -timeout 0 \
		-run '^TestHostileTenant' ./tests/hostile

.PHONY: test-system-packages
test-system-packages: $(GOTESTSUM) faults-program $(LAST_RELEASE)
	@$(TEST_BUILD) $(TEST_ENV) FLOTILLA_LAST_RELEASE=$(abspath $(LAST_RELEASE)) FLOTILLA_PYTHON=$(PYTHON) $(GO_TEST) $(SYSTEM)

# Integration tests are never cached, because Go's test cache sees neither installed programs nor the sources of other modules.
.PHONY: test-programs
test-programs: $(SSO_MODULES) $(BUF) $(GOTESTSUM) program
	@$(TEST_BUILD) GOWORK=off $(GO) tool -n flotilla-buckets >/dev/null # its first build would otherwise count toward the tests' timeout
	@$(TEST_BUILD) $(INTEGRATION_ENV) $(GO_TEST) -count=1 -run '^TestIntegration' \
		$$(for dir in $(TESTED); do grep -q '^func TestIntegration' "$$dir"/*_test.go && echo "$$dir"; done | grep -v $(MANUAL:.%=-e '%$$'))

.PHONY: test-modules
test-modules: $(GOTESTSUM) program
	@status=0; for module in $(NESTED); do (cd "$$module" && $(TEST_BUILD) $(INTEGRATION_ENV) $(GO_TEST) -count=1 ./...) || status=1; done; exit $$status

# Each of the many Node processes would parse the extra certificates, which tests on loopback do not need.
.PHONY: test-ts
test-ts: $(TS_MODULES) faults-program ## Test the TypeScript SDK
	@cd $(TS) && $(TEST_ENV) NODE_EXTRA_CA_CERTS= npm test

# Accepts the same browsers as sdk/ts/test/chromium.ts.
.PHONY: browser
browser:
	@[ -n "$$CHROMIUM" ] || command -v chromium-browser >/dev/null || command -v google-chrome >/dev/null || $(call need,chromium,chromium)

.PHONY: test-browser
test-browser: $(SSO_MODULES) $(TS_MODULES) browser program ## Test the TypeScript SDK and the console in Chromium
	cd $(TS) && { $(INTEGRATION_ENV) npm run test:browser; status=$$?; $(INTEGRATION_ENV) npm run test:console && exit $$status; }

.PHONY: python-modules
python-modules:
	@$(call need-modules,httpx,python3-httpx)

.PHONY: test-python
test-python: python-modules faults-program ## Test the Python SDK
	@$(IN_PY) $(TEST_ENV) $(PYTHON) -m unittest -v

.PHONY: wheel-modules
wheel-modules:
	@$(call need-modules,httpx gevent build setuptools wheel pip pytest,python3-httpx python3-gevent python3-build python3-setuptools python3-wheel python3-pip python3-pytest)

.PHONY: test-wheel
test-wheel: wheel-modules program ## Test the Python SDK as an installed wheel, and under gevent
	@$(IN_PY) $(INTEGRATION_ENV) $(PYTHON) -m unittest -v tests.installed tests.hosts.Gevent

.PHONY: test-python-hosts
test-python-hosts: ## Run the Python SDK under gevent, gunicorn, uvicorn, uWSGI and Celery, and its push handler in web frameworks
	@$(call need-modules,httpx django fastapi flask gevent gunicorn uvicorn celery,python3-httpx python3-django python3-fastapi python3-flask python3-gevent python3-gunicorn python3-uvicorn python3-celery)
	@$(call need,uwsgi_python3,uwsgi-plugin-python3)
	$(MAKE) program
	$(IN_PY) $(PYTHON) -m unittest tests.hosts

.PHONY: test-pydantic
test-pydantic: program ## Test the Python SDK's typed values with Pydantic 2 from conda-forge
	@test -x bin/pydantic/bin/python || micromamba create -q -y -p $(CURDIR)/bin/pydantic -c conda-forge python=3.12 pydantic=2 httpx
	$(IN_PY) $(CURDIR)/bin/pydantic/bin/python -m unittest tests.pydantic_models

.PHONY: test-runtimes
test-runtimes: $(TS_MODULES) program ## Run a push handler in workerd, Next.js, Express, Deno and Bun
	npm ci --prefix tests/runtimes --ignore-scripts --no-audit --no-fund
	cd $(TS) && npm run build && npx tsc -p test && $(INTEGRATION_ENV) node --test --test-reporter=spec build/runtimes.js

.PHONY: endure-python
endure-python: ## Check the Python SDK for leaks over a million calls (Linux only)
	@$(call need-modules,httpx,python3-httpx)
	$(MAKE) program
	$(IN_PY) $(PYTHON) -m tests.endurance 1000000

.PHONY: test-openapi
test-openapi: ## Validate the OpenAPI description with the full libopenapi model; takes minutes to compile
	cd tests/openapi && $(TEST_BUILD) $(GO) test -vet=off -tags model .

.PHONY: install-terraform
install-terraform: ## Build the provider for Terraform and OpenTofu into ~/.terraform.d/plugins
	$(GO) -C ops/terraform build -o $(CURDIR)/bin/terraform-provider-flotilla .
	@set -e; version=$$(sed -n 's/.*Number = "\([0-9.]*\).*/\1/p' ops/version/version.go); \
	for registry in registry.opentofu.org registry.terraform.io; do \
		dir="$(TERRAFORM_PLUGINS)/$$registry/flotillakv/flotilla/$$version/$$($(GO) env GOOS)_$$($(GO) env GOARCH)"; \
		mkdir -p "$$dir"; install bin/terraform-provider-flotilla "$$dir"; echo "installed in $$dir"; \
	done

.PHONY: opentofu
opentofu:
	@command -v $(TOFU) >/dev/null || micromamba create -q -y -p $(CURDIR)/bin/opentofu -c conda-forge 'opentofu>=1.11' || \
		{ echo "install OpenTofu 1.11 or newer, which the tests need"; exit 1; }

bin/released/%/terraform-plugins:
	@echo "Building the provider of release $*."
	@set -e; source=$$(mktemp -d); trap 'rm -rf "$$source"' EXIT; git archive $* | tar -x -C "$$source"; \
		$(TEST_BUILD) $(MAKE) --no-print-directory -C "$$source" install-terraform TERRAFORM_PLUGINS=$(CURDIR)/$@

.PHONY: test-terraform
test-terraform: opentofu $(GOTESTSUM) faults-program $(FIRST_PROVIDER) ## Test the Terraform provider with OpenTofu, or with the binary in TOFU
	@$(TEST_BUILD) $(MAKE) --no-print-directory install-terraform TERRAFORM_PLUGINS=$(CURDIR)/bin/terraform-plugins
	@$(TEST_BUILD) $(TEST_ENV) FLOTILLA_TOFU=$(TOFU) FLOTILLA_TOFU_PLUGINS=$(CURDIR)/bin/terraform-plugins \
		FLOTILLA_TOFU_PLUGINS_BEFORE=$(CURDIR)/$(FIRST_PROVIDER) $(GO_TEST) -count=1 ./tests/terraform

.PHONY: test-minio
test-minio: $(GOTESTSUM) program ## Test backups in object storage with MinIO from conda-forge, or with the binary in MINIO
	@$(call need,curl,curl)
	@command -v $(MINIO) >/dev/null || micromamba create -q -y -p $(CURDIR)/bin/minio -c conda-forge minio-server=2025.01.20.14.49.07 || \
		{ echo "install MinIO, which the tests need, and set MINIO to its path"; exit 1; }
	@$(TEST_BUILD) $(INTEGRATION_ENV) FLOTILLA_MINIO=$(MINIO) $(GO_TEST) -count=1 -run '^TestMinIO' ./ops/data/backup ./tests/docs

.PHONY: test-console
test-console: $(SSO_MODULES) $(TS_MODULES) browser ## Test the console with large lists and a ten-minute session; needs an idle Linux machine
	$(MAKE) program
	cd $(TS) && npm run build && npx tsc -p console/test
	cd $(TS) && FLOTILLA_SLOW_TESTS=1 FLOTILLA_PROGRAM=$(CURDIR)/bin/flotilla node --test --test-concurrency=1 build/console/console/test/*.test.js

.PHONY: pictures
pictures: picture-console picture-demo ## Regenerate the console screenshots and the demo recording in docs/pictures

.PHONY: picture-console
picture-console: browser
	cd $(TS) && npm ci --no-audit --no-fund && npm run build && npx tsc -p console/test && node console/build.js $(CONSOLE_PAGE)
	$(GO) generate ./gateway/services/console
	cd $(TS) && npm install --no-save --no-audit --no-fund @fontsource-variable/inter@5.3.2
	$(MAKE) program
	cd $(TS) && FLOTILLA_PROGRAM=$(CURDIR)/bin/flotilla node build/console/console/test/take-pictures.js

.PHONY: test-race
test-race: $(GOTESTSUM) faults-program ## Test the concurrent packages and a cluster with the race detector
	@MAKE='$(MAKE)' tests/run.sh test-race-packages test-race-clusters

.PHONY: test-race-packages
test-race-packages: $(GOTESTSUM) faults-program
	@$(TEST_BUILD) CGO_ENABLED=1 $(TEST_ENV) $(GO_TEST) -race $(CONCURRENT)

.PHONY: test-race-clusters
test-race-clusters: $(GOTESTSUM) faults-program
	@$(TEST_BUILD) CGO_ENABLED=1 $(TEST_ENV) $(GO_TEST) -race -run '^($(CONCURRENT_CLUSTERS)|$(CGO_TESTS))$$' ./tests/chaos ./ops/cli/internal/cmd/serve

.PHONY: test-slow
test-slow: ## Run the slow tests: more crashes, longer histories, larger data
	FLOTILLA_SLOW_TESTS=1 $(GO) test -timeout 60m -count 1 ./...

.PHONY: chaos
chaos: ## Kill, pause, partition and replace cluster nodes; takes about 100 minutes
	@set -e; for stage in $(CHAOS_STAGES); do $(MAKE) $$stage; done

.PHONY: chaos-clusters
chaos-clusters: $(TS_MODULES) python-modules
	$(TEST_BUILD) FLOTILLA_PYTHON=$(PYTHON) FLOTILLA_SLOW_TESTS=1 $(GO) test -p 1 -timeout 90m -count 1 -v ./tests/linear ./tests/chaos ./shards/raft/replica

.PHONY: chaos-etcd
chaos-etcd:
	cd tests/conformance && $(TEST_BUILD) FLOTILLA_SLOW_TESTS=1 $(GO) test -timeout 90m -count 1 -v -parallel 4 -run 'TestRobustness|TestWatchesOutlive' .

.PHONY: chaos-processes
chaos-processes:
	$(TEST_BUILD) FLOTILLA_REAL_PROCESSES=1 $(GO) test -timeout 30m -count 1 ./tests/e2e ./shards/host ./gateway/pipeline/peer ./placement

.PHONY: chaos-links
chaos-links:
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_ALL_LINK_FAULTS=1 $(GO) test -timeout 30m -count 1 -run 'BrokenLink' ./tests/chaos

.PHONY: chaos-disk
chaos-disk: ## Run schedules of disk faults on simulated disks for DISKTIME (15m), then check that they find planted bugs
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_DISK_SCHEDULES=$(DISKTIME) $(GO) test -timeout 2h -count 1 -v -run '^TestDiskFaults$$' ./tests/chaos
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_PLANTED_BUGS=1 $(GO) test -timeout 60m -count 1 -v -run '^TestPlantedDiskBugs$$' ./tests/chaos

.PHONY: chaos-availability
chaos-availability: ## Check that SDK clients are served during SCHEDULES (100) random fault schedules and the loss of regions, and that planted outages are found
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_AVAILABILITY_SCHEDULES=$(SCHEDULES)x $(GO) test -timeout 2h -count 1 -v -run '^TestAvailability$$' ./tests/chaos
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_AVAILABILITY_SCHEDULES=$(REGION_SCHEDULES)x $(GO) test -timeout 2h -count 1 -v -run '^TestAvailabilityInRegions$$' ./tests/chaos
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_LARGE_MOVE=1 $(GO) test -timeout 30m -count 1 -v -run '^TestRegionsMoveDataUnderLoad$$' ./tests/chaos
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_PLANTED_BUGS=1 $(GO) test -timeout 60m -count 1 -v -run '^TestPlantedOutages$$' ./tests/chaos

.PHONY: chaos-operations
chaos-operations: ## Run SCHEDULES (100) random schedules of backups, moves and other operations under load, and check that they find planted bugs
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_OPERATION_SCHEDULES=$(SCHEDULES)x $(GO) test -timeout 2h -count 1 -v -run '^TestOperationsUnderLoad$$' ./tests/chaos
	$(TEST_BUILD) FLOTILLA_BACKUP_SEEDS=$(SCHEDULES) $(GO) test -timeout 2h -count 1 -run '^TestBackupsRestoreWhatTheModelHeld$$' ./ops/data/backup
	$(TEST_BUILD) $(IN_MEMORY) FLOTILLA_PLANTED_BUGS=1 $(GO) test -timeout 60m -count 1 -v -run '^TestPlanted(BugsInAdminOperations|BackupBugs|WatchBugs|ReplicaDivergences)AreDetected$$' ./tests/chaos

.PHONY: test-upgrade
test-upgrade: $(RELEASED:%=bin/released/%/flotilla) ## Test an upgrade from each release, under load
	@status=0; for before in $(abspath $^); do \
		echo "upgrade from $$before"; \
		$(TEST_BUILD) FLOTILLA_BEFORE="$$before" $(GO) test -count 1 -v -run TestUpgrade ./tests/chaos || status=1; \
	done; exit $$status

.PHONY: test-determinism
test-determinism: ## Compare replicas on random logs for DETERMINISMTIME (20m)
	$(TEST_BUILD) FLOTILLA_DETERMINISM=$(DETERMINISMTIME) $(GO) test -timeout 0 -count 1 ./tests/determinism

.PHONY: record-log
record-log: ## Record the last release's log for tests/determinism; never overwrites a log
	@$(call need-commit,$(lastword $(RELEASED)))
	@set -e; log=tests/determinism/testdata/$(lastword $(RELEASED)).gob.zst; \
		if [ -e $$log ]; then echo "$$log already exists: the log of a release is never recorded again"; exit 1; fi; \
		source=$$(mktemp -d); trap 'rm -rf "$$source"' EXIT; git archive $(lastword $(RELEASED)) | tar -x -C "$$source"; \
		$(TEST_BUILD) FLOTILLA_RECORD=$(lastword $(RELEASED)) $(GO) -C "$$source" test -vet=off -count 1 -v -run '^TestRecord$$' ./tests/determinism; \
		cp "$$source"/tests/determinism/testdata/released.gob.zst $$log

.PHONY: record-data
record-data: ## Record a data directory and backups of each release that has none in tests/releases; never overwrites them
	@set -e; for commit in $(RELEASED); do \
		[ ! -e tests/releases/testdata/$$commit.tar.zst ] || continue; \
		$(MAKE) bin/released/$$commit/flotilla; \
		$(TEST_BUILD) FLOTILLA_RECORD=$$commit FLOTILLA_BEFORE=$(CURDIR)/bin/released/$$commit/flotilla \
			$(GO) test -vet=off -count 1 -v -run '^TestRecord$$' ./tests/releases; \
	done

# The binary of a release. It has the tests' build flags, to share their compiled dependencies.
bin/released/%/flotilla:
	@$(call need-commit,$*)
	@echo "Building release $*."
	@set -e; source=$$(mktemp -d); trap 'rm -rf "$$source"' EXIT; git archive $* | tar -x -C "$$source"; \
		$(TEST_BUILD) $(GO) -C "$$source" build -tags= -ldflags=-w -o $(CURDIR)/$@ ./ops/cmd/flotilla

.PHONY: test-applications
test-applications: export PATH := $(PATH):$(APPLICATIONS)/conda/bin
test-applications: program $(LAST_RELEASE) ## Run Patroni, Traefik and CoreDNS through an upgrade, failures, key rotations and throttling; needs Debian
	@tests/applications/install.sh $(APPLICATIONS)/conda
	@rm -rf $(APPLICATIONS)/logs && mkdir -p $(APPLICATIONS)/logs
	@$(TEST_BUILD) $(INTEGRATION_ENV) FLOTILLA_APPLICATIONS=1 FLOTILLA_BEFORE=$(abspath $(LAST_RELEASE)) \
		$(GO) test -vet=off -timeout $(TEST_TIMEOUT) -count 1 -v -artifacts -outputdir $(APPLICATIONS)/logs $(TESTFLAGS) ./tests/applications

.PHONY: release
release: ## Build archives, packages, images and checksums from the last commit, in bin/release
	cd ops/release && GOTOOLCHAIN=$(RELEASE_GO) $(GO) run . -platforms $(PLATFORMS) $(abspath $(RELEASE_DIR))

.PHONY: release-check
release-check: ## Run the checks of a release that this commit has not passed yet, or only those in STAGES; takes hours
	@MAKE='$(MAKE)' STAGES='$(STAGES)' tests/release-check.sh $(RELEASE_STAGES)

.PHONY: cross-compile
cross-compile: ## Compile the binary and the Terraform provider for all PLATFORMS
	@set -e; for platform in $$(echo $(PLATFORMS) | tr , ' '); do \
		echo "compile for $$platform"; export $(TEST_BUILD) GOOS=$${platform%/*} GOARCH=$${platform#*/}; \
		$(GO) build -tags= -o /dev/null ./ops/cmd/flotilla; $(GO) -C ops/terraform build -tags= -o /dev/null .; \
	done

.PHONY: release-binary
release-binary: ## Build only the release's flotilla binary for this machine, in bin/release-binary
	cd ops/release && GOTOOLCHAIN=$(RELEASE_GO) $(GO) run . -binary-only $(CURDIR)/bin/release-binary

# Calls that were sampled only once (10 ms) are noise. The compiler flag must match shortNames in ops/release/size.go.
.PHONY: hot-calls
hot-calls: ## Profile the server under load, and list the calls that release builds optimize in ops/release/hot_calls.txt
	CGO_ENABLED=0 $(GO) build -gcflags=all=-d=maxshapelen=64 -o $(PROGRAM) ./ops/cmd/flotilla
	@set -e; profiles=$$(mktemp -d); trap 'rm -rf "$$profiles"' EXIT; \
	$(GO) -C tests/bench run . -flotilla $(abspath $(PROGRAM)) -before $(abspath $(PROGRAM)) -profile "$$profiles" \
		-keys 300000 -callers 512 -workloads put,get,txn,lock,load -rounds 1; \
	$(GO) tool pprof -proto "$$profiles"/*-server.pprof > "$$profiles/merged"; \
	$(GO) tool preprofile -i "$$profiles/merged" -o "$$profiles/all"; \
	awk 'NR == 1 { print; next } { call = call $$0 "\n" } NR % 3 == 1 { if ($$2 > 1) printf "%s", call; call = "" }' "$$profiles/all" > "$$profiles/hot"; \
	mv "$$profiles/hot" ops/release/hot_calls.txt

.PHONY: test-release
test-release: opentofu $(LAST_RELEASE) ## Build a release twice, then install and run its artifacts; needs root on Debian
	@$(call need,debootstrap,debootstrap)
	@$(call need,systemd-nspawn,systemd-container)
	@$(call need,ip,iproute2)
	@$(call need-modules,httpx wheel pip,python3-httpx python3-wheel python3-pip)
	$(MAKE) release PLATFORMS=linux/$$($(GO) env GOARCH) RELEASE_DIR=bin/test-release
	cd ops/release && FLOTILLA_RELEASE=$(CURDIR)/bin/test-release FLOTILLA_LAST_RELEASE=$(abspath $(LAST_RELEASE)) GOTOOLCHAIN=$(RELEASE_GO) \
		FLOTILLA_TOFU=$(TOFU) $(GO) test -timeout 90m -count 1 -v .

.PHONY: test-chart
test-chart: ## Test the Helm chart and a shortened history against a kube-apiserver; the first build takes 15 minutes
	cd tests/kubernetes && $(TEST_BUILD) $(GO) test -vet=off -timeout 40m -count 1 -v ./...

.PHONY: test-control-plane
test-control-plane: export PATH := $(PATH):$(CURDIR)/bin/kubernetes/bin
test-control-plane: ## Test docs/migrate/kubernetes.md with kubeadm and kube-apiserver, and with k3s if it is in the PATH
	@{ command -v kubeadm && command -v kube-apiserver; } >/dev/null || micromamba create -q -y -p $(CURDIR)/bin/kubernetes -c conda-forge kubernetes-server || \
		{ echo "install kubeadm and kube-apiserver, which the tests need"; exit 1; }
	cd tests/conformance && $(TEST_BUILD) FLOTILLA_CONTROL_PLANE_TESTS=1 $(GO) test -vet=off -count 1 -v -run TestControlPlane .

# With cgo, Pebble's cache and memtables are outside the Go heap, so their fluctuation does not disturb the check for leaks.
.PHONY: soak
soak: $(TS_MODULES) ## Run a cluster and its clients through faults and an upgrade for SOAKTIME (30m), and check for leaks
	@$(call need-modules,httpx,python3-httpx)
	cd $(TS) && npm run build && npx tsc -p test
	$(TEST_BUILD) CGO_ENABLED=1 $(GO) build -ldflags=-w -o bin/soak/flotilla ./ops/cmd/flotilla
	@set -e; before=$$(mktemp -d); trap 'rm -rf "$$before"' EXIT; \
	git archive $(lastword $(RELEASED)) | tar -x -C "$$before"; \
	(cd "$$before" && $(TEST_BUILD) $(GO) build -o flotilla ./ops/cmd/flotilla); \
	$(TEST_BUILD) FLOTILLA_PROGRAM=$(CURDIR)/bin/soak/flotilla FLOTILLA_SOAK=$(SOAKTIME) FLOTILLA_PYTHON=$(PYTHON) FLOTILLA_BEFORE="$$before/flotilla" \
		$(GO) test -timeout 2h -parallel 2 -count 1 -v -artifacts -outputdir bin/soak ./tests/soak

.PHONY: fuzz
fuzz: ## Run each fuzz test for FUZZTIME (30s)
	@set -e; for package in $$($(GO) list ./...); do \
		for target in $$($(GO) test -list '^Fuzz' "$$package" | grep '^Fuzz' || true); do \
			echo "$$package $$target"; \
			$(GO) test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) "$$package"; \
		done; \
	done

.PHONY: tidy
tidy: ## Check the repository's conventions: imports, pure packages, documents
	FLOTILLA_INTEGRATION=1 $(GO) test -count 1 ./tests/tidy

.PHONY: check
check: lint ## Lint and test: run this before you send a change
	$(MAKE) test test-system

.PHONY: bench-etcd
bench-etcd: ## Benchmark Flotilla against etcd on this machine
	cd tests/bench && $(GO) run .

.PHONY: bench-planes
bench-planes: ## Benchmark 100 control planes on Flotilla, etcd and kine; see tests/planes/README.md
	cd tests/planes && $(GO) run . -build $(PLANES_FLAGS)

.PHONY: bench-plots
bench-plots: ## Benchmark puts and gets against etcd for six minutes, and plot them in docs/performance
	cd tests/bench && $(GO) run . -workloads none -plots ../../docs/performance -rounds 4 -slice 1500ms $(if $(FLOTILLA_KEYS),-plots-keys $(FLOTILLA_KEYS))

.PHONY: picture-demo
picture-demo: ## Record flotilla demo to docs/pictures/demo.svg; takes a minute
	mkdir -p docs/pictures
	$(GO) run ./ops/generate/recorddemo docs/pictures/demo.svg

.PHONY: bench-peers
bench-peers: $(TS_MODULES)
	@$(call need,redis-server,redis-server)
	@$(call need,etcdctl,etcd-client)
	@$(call need-modules,httpx etcd3 redis hiredis,python3-httpx python3-etcd3 python3-redis python3-hiredis)
	cd $(TS) && npm run build && npm ci --prefix bench --no-audit --no-fund

.PHONY: bench-clients
bench-clients: bench-peers ## Benchmark each SDK, each protocol and the CLI against the clients of etcd and Redis; CASES selects cases by a regular expression
	cd tests/bench && $(GO) run . -workloads none -python $(PYTHON) -clients '$(or $(CASES),.)' -slice 300ms -warm-up 200ms $(BENCH_FLAGS)

.PHONY: bench-figures
bench-figures: bench-peers release-binary ## Measure all figures of the performance page with a release build, or those that match FIGURES; takes over an hour
	$(GO) -C tests/bench build -o $(CURDIR)/bin/figures/bench .
	$(GO) -C tests/bench build -o $(CURDIR)/bin/figures/etcd go.etcd.io/etcd/server/v3
	PYTHON=$(PYTHON) FIGURES='$(FIGURES)' tests/bench/figures.sh $(CURDIR)/bin/release-binary/flotilla $(CURDIR)/bin/figures

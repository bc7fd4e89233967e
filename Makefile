# Each target is a few commands that can also be typed by hand. `make help` lists them.
#
# The ring, the checks and the tests use cargo's light default profile; packages and benchmarks use the release profile. The
# target folder is outside the clone, so that it survives `git clean` and serves other clones.
#
# Cargo is called through scripts/cargo.py, and always with `--workspace`, because selecting fewer packages changes
# features and rebuilds dependencies.

SHELL := /bin/bash
export CARGO_TARGET_DIR ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/causeway/target
CARGO   := $(CURDIR)/scripts/cargo.py
BIN     := $(CARGO_TARGET_DIR)/debug
RELEASE := $(CARGO_TARGET_DIR)/release
SWEEP    = $(BIN)/netsim sweep --seed $(SEED) --count
MARATHON = python3 -B tests/marathon/run.py --programs $(BIN)
RECOVERY = python3 -B tests/recovery/trial.py --programs $(or $(PROGRAMS),$(BIN))
STAGE   := scripts/ci/stage.py
IDLE    := nice -n 19
NEEDS   := scripts/ci/needs.py
MISSING := $(CARGO_TARGET_DIR)/missing-needs
NEXTEST  = env PATH="$$PATH:$$(dirname "$$(scripts/nextest.sh)")" $(CARGO) nextest run --workspace
SHIPPED := causeway causeway-demo causeway-run-supervisor causeway-runner causeway-client $(addprefix causeway-adapter-,local slurm kubernetes openstack vmware rest)
MAKEFLAGS += --no-print-directory
PORTAL  := portal/node_modules/.package-lock.json
NPM     := scripts/npm.sh $(CARGO_TARGET_DIR)/tmp

# make ring: DELAY=0 turns off the simulated latency; KEEP=0 stops after the job; DATA is the ring's data folder.
# PROGRAMS is an unpacked package, or another folder with its programs.
DELAY ?= 1
KEEP  ?= auto
DATA  ?= ring
# make fuzz, make chaos and make soak (which defaults to 30 minutes)
MINUTES ?= 10
POINTS  ?= 200
SEED    ?= 1
# make sim-long: the number of seeds, starting at SEED
SEEDS   ?= 2000
# make backends: which of scripts/backends/*.sh to run (there is also slurm24); KEEP=1 leaves the platforms running
BACKENDS ?= local rest slurm slurm-ssh kubernetes kubelet openstack vmware containers
# make upgrade-test: the commit to upgrade from, or OLD=path/to/causeway for a program that is already built
OLD_COMMIT ?= $(shell cat tests/released/last-release)
# make marathon: there is also the site slurm-ssh
MARATHON_SITES ?= workers slurm
MARATHON_SEEDS ?= 1 2 3
# make trial-restore
RESTORE_SEEDS ?= 1 2 3
# make trial-libraries: LIBRARIES selects programs, as in LIBRARIES="optuna megatron"
LIBRARIES_ENV ?= $(CARGO_TARGET_DIR)/libraries
# make focus
PYTHON ?= python3.12
PYTORCH ?= $(CARGO_TARGET_DIR)/pytorch

.DEFAULT_GOAL := help
.PHONY: help setup tools build release runner package ring test unit check fix bench bench-checkpoint bench-transfers evaluate sim sim-governance sim-long goodput fuzz chaos soak soak-standby mix mix-leak sdk backends \
	backends-down bench-gateway trial-gateway trial-serving gateway-tools bench-exec trial-exec upgrade-test schemathesis focus wheel examples example-serve portal test-portal clean \
	test-build test-docs test-nodes test-rust test-simulator test-mix test-marathon test-restore-routes test-browser release-tools profiling e2e quick check-slow check-scripts \
	check-portal

FIRST_TARGETS := ring build unit test check package
DESCRIBE := awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

help:
	@echo "Start with these:"
	@for target in $(FIRST_TARGETS); do $(DESCRIBE) | grep "^  make $$target "; done
	@printf '\nOther builds, trials and benchmarks:\n'
	@$(DESCRIBE) | grep -v $(patsubst %,-e '^  make % ',$(FIRST_TARGETS))

setup: ## install the system packages and the RocksDB library that the build needs
	@scripts/setup.sh
	@scripts/rocksdb.sh

tools: setup ## install what the tests need, as far as this machine allows
	@scripts/setup.sh test || test -z "$$CI"
	@scripts/nextest.sh >/dev/null
	@$(NEEDS) probe $(MISSING)

build: setup ## all programs, with light optimisation
	$(CARGO) build --workspace --bins

release: setup ## the programs that ship, optimised
	$(CARGO) build --release --workspace $(addprefix --bin ,$(SHIPPED))

release-tools: setup ## those, and beside them netsim, bench and the trials' programs
	$(CARGO) build --release --workspace --bins

profiling: setup ## an optimised causeway for measuring, built incrementally; BINS="causeway bench" selects programs
	$(CARGO) build --profile profiling --workspace $(addprefix --bin ,$(or $(BINS),causeway causeway-run-supervisor))

runner: setup ## a static causeway-runner for any container image; prints its path
	@CARGO="$(CARGO)" scripts/runner.sh

package: setup ## a .deb, an RPM and a tarball for glibc 2.28, in dist/ (options: scripts/package.sh)
	@scripts/setup.sh package
	@CARGO="$(CARGO)" scripts/package.sh

.PHONY: image test-helm
image: ## an OCI image for the Helm chart, in dist/, without a daemon (options: scripts/image.sh)
	@scripts/setup.sh image
	@$(if $(PROGRAMS),,scripts/rocksdb.sh &&) CARGO="$(CARGO)" scripts/image.sh

test-helm: $(if $(PROGRAMS),,build) ## install the Helm chart against a real API server, and run its pods with podman (needs root and conda)
	@scripts/setup.sh helm
	@tests/packages/helm/run.sh

ring: $(if $(PROGRAMS),,setup) ## five regions on this machine, and tasks placed across them (PROGRAMS=folder compiles nothing; DELAY=0, KEEP=0, DATA=dir)
	$(if $(PROGRAMS),,$(CARGO) build --workspace --bin causeway --bin causeway-demo)
	@scripts/ring.sh "$${PROGRAMS:-$(BIN)}" --data "$(DATA)" --delay $(DELAY) --keep $(KEEP)

test: setup ## all tests, the simulator's fault scenarios, a two-minute mix and marathon, and the portal's browser tests
	@$(MAKE) --jobs 2 tools test-build
	@$(MAKE) --jobs 6 --keep-going test-nodes test-simulator test-docs $(BESIDE); code=$$?; $(NEEDS) report $(MISSING); exit $$code

# The stages of `make test`. The simulator fills idle time; the mix, the marathon and the browser mostly wait, so they run together.
test-build: setup
	$(STAGE) "compiling" $(CARGO) build --workspace --all-targets
test-docs:
	$(STAGE) "doc tests" $(IDLE) $(CARGO) test --workspace --doc
test-nodes:
	@$(MAKE) test-rust; code=$$?; $(MAKE) test-mix test-marathon test-restore-routes test-browser && exit $$code
test-rust:
	$(STAGE) "Rust tests" $(NEXTEST) --filterset "$$($(NEEDS) filter $(MISSING))"
test-simulator:
	$(STAGE) "simulator" $(IDLE) $(SWEEP) 20
test-mix:
	$(NEEDS) left-out $(MISSING) mix || $(STAGE) "mix" $(BIN)/soak --mix --seed $(SEED) --regions 2 \
		--events kill,provider-restored,project-removed --output $(CARGO_TARGET_DIR)/soak
test-marathon:
	$(NEEDS) left-out $(MISSING) marathon || $(STAGE) "marathon" $(MARATHON) --only die drain replace --seed $(SEED) --slack 3
test-restore-routes:
	$(NEEDS) left-out $(MISSING) marathon || $(STAGE) "routes of the restore trial" $(RECOVERY) --routes
test-browser:
	$(NEEDS) left-out $(MISSING) browser || $(STAGE) "browser tests" make test-portal

.PHONY: test-busy
test-busy: tools test-build ## the Rust tests beside two busy loops, which shows tests that race (TEST=part_of_a_name selects some)
	$(STAGE) "Rust tests beside two busy loops" scripts/ci/busy.sh $(NEXTEST) --filterset "$$($(NEEDS) filter $(MISSING))" $(TEST)

test-portal: $(PORTAL) ## the portal in Chromium, against the programs of the last `make build` or `make test`
	@scripts/setup.sh browser
	cd portal && npx vite build --logLevel warn && node scripts/pack.js --check
	cd portal && CAUSEWAY_BIN=$(BIN) npm test

portal: $(PORTAL) ## rebuild node/interfaces/portal/dist after a change in portal/; commit both
	cd portal && npm run build

$(PORTAL): portal/package-lock.json
	@scripts/setup.sh node
	cd portal && npm ci --include=dev --ignore-scripts --no-audit --no-fund --no-update-notifier

unit: setup ## the unit tests of one crate: CRATE=node-commands, optionally TEST=part_of_a_name
	$(CARGO) test --lib --package workspace-features --package $(or $(CRATE),$(error name a crate, as in CRATE=node-commands)) -- $(TEST)

e2e: build ## end-to-end tests: TEST=part_of_a_name
	$(STAGE) "end-to-end tests" $(NEXTEST) --test e2e $(TEST)

LINTED_SCRIPTS := $(wildcard node/interfaces/commands/src/task/import/shell/*.sh) adapters/contract/src/chips/open.sh \
	$(wildcard adapters/entry/src/ranks/*.sh adapters/entry/src/*.sh node/products/workspaces/src/*.sh node/products/streams/src/apps/*.sh node/base/api/src/*.sh tests/e2e/jobs/entering/*.sh tests/e2e/jobs/serving/*.sh tests/e2e/jobs/gateway/*.sh) \
	$(wildcard configs/checks/*.sh adapters/builtin/src/local/supervisor/etc/*.sh) .ci/run scripts/rocksdb.sh scripts/seaweedfs.sh scripts/restic.sh scripts/package.sh scripts/old-release.sh scripts/npm.sh \
	scripts/python.sh scripts/promtool.sh scripts/rotel.sh scripts/registry.sh scripts/nginx.sh scripts/squid.sh scripts/sshd.sh examples/run.sh examples/serve/run.sh examples/elastic/node.sh packaging/postinst packaging/prerm \
	packaging/postrm scripts/package-programs.sh scripts/wheel.sh scripts/toolchain.sh $(wildcard tests/packages/host/*.sh) \
	scripts/image.sh scripts/helm.sh packaging/causeway-pod tests/packages/helm/run.sh tests/packages/windows/run.sh \
	$(wildcard scripts/backends/kubelet/*.sh) node/workloads/tasks/src/service/environments/build.sh \
	node/workloads/tasks/src/service/environments/build/activate.sh \
	scripts/fuzz.sh scripts/fuzz-rustc.sh scripts/nextest.sh scripts/rustc.sh scripts/ring.sh scripts/ci/busy.sh scripts/deny.sh scripts/syft.sh
LINTED_PYTHON := node/workloads/tasks/src/service/environments tests/marathon tests/recovery tests/machines scripts/backends/kubelet sdk/python tests/e2e/jobs/entering tests/e2e/jobs/places tests/e2e/jobs/serving tests/e2e/jobs/gateway tests/src/bench tests/src/bin/soak examples scripts/ci scripts/cargo.py scripts/licenses scripts/record-release.py scripts/bench-timings.py scripts/without-sha.py scripts/bench-environment.py scripts/compare-environments.py tests/counterparts/chat tests/packages/helm adapters/tests/adapters/local_sandbox

quick: $(PORTAL) ## formatting, the repository's rules and the manual's links, without compiling the product
	@scripts/setup.sh lint
	$(STAGE) "rustfmt" cargo fmt --all --check
	$(STAGE) "tidy rules and links" $(CARGO) test --quiet --package tidy
	$(STAGE) "ruff format" "$$(scripts/python.sh)/ruff" format --check --no-cache $(LINTED_PYTHON)
	$(STAGE) "prettier" env -C portal npx prettier --check --log-level warn .

check: quick check-slow ## formatting, lints, types, licences and advisories; changes nothing

check-slow: setup $(PORTAL)
	$(STAGE) "clippy" scripts/ci/lints.py
	$(STAGE) "checks of scripts" $(IDLE) make check-scripts
	$(STAGE) "checks of the portal" $(IDLE) make check-portal
	$(STAGE) "cargo-deny" $(IDLE) scripts/deny.sh
	$(STAGE) "licences of the packages" $(IDLE) python3 -B -m unittest discover scripts/licenses
check-scripts:
	shellcheck $(LINTED_SCRIPTS)
	cmp configs/kubernetes/rbac.yaml packaging/helm/files/rbac.yaml
	modules=$$($(NPM))/node_modules && cd tests/counterparts/oidc && NODE_PATH=$$modules $$modules/.bin/eslint .
	tools=$$(scripts/python.sh) && $$tools/ruff check --no-cache $(LINTED_PYTHON) \
		&& $$tools/mypy --strict --ignore-missing-imports --cache-dir=/dev/null sdk/python/src examples tests/marathon tests/recovery \
		&& $$tools/mypy --strict --cache-dir=/dev/null --exclude /test_ tests/machines scripts/backends/kubelet scripts/ci scripts/cargo.py scripts/licenses scripts/record-release.py scripts/bench-timings.py scripts/without-sha.py scripts/bench-environment.py scripts/compare-environments.py tests/packages/helm
	python3 -B -m unittest discover scripts/ci
	python3 -B -m unittest discover node/workloads/tasks/src/service/environments
check-portal:
	cd portal && npm run typecheck && npx eslint .

.PHONY: compare-environments
compare-environments: ## builds each checkout in PROJECTS=FOLDER with the current context, and compares it with its tool run by hand
	scripts/compare-environments.py "$(PROJECTS)" $(RUN_OPTIONS)

fix: setup $(PORTAL) ## apply the formatters' and clippy's corrections
	cd portal && npm run format
	$$(scripts/python.sh)/ruff format --no-cache $(LINTED_PYTHON)
	cargo fmt --all
	cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	cargo fmt --all

bench: release-tools ## the default benchmarks of BENCHMARKS.md (about 40 minutes)
	scripts/bench.sh

bench-transfers: release-tools ## the benchmarks of large files; needs root, sshd and rsync
	for one in input distance rsync 'rsync 1024 117 1000' change transfer-latency; do $(RELEASE)/bench $$one || exit; done

.PHONY: bench-network
bench-network: build ## cuts, NAT, Squid, lossy UDP and a relay with real packets (needs root; ROWS=cuts,relay selects some; PROGRAMS, MIB)
	@scripts/setup.sh soak
	$(BIN)/bench network $(if $(PROGRAMS),--programs $(PROGRAMS)) $(if $(ROWS),--rows $(ROWS)) $(if $(MIB),--mib $(MIB))

bench-checkpoint: release-tools ## checkpoints of MIB (2048) MiB in FILES (4) files, compared with restic; needs root
	$(RELEASE)/bench checkpoint $(or $(MIB),2048) $(or $(FILES),4)

.PHONY: bench-chips
bench-chips: release-tools ## resolving one of 10,000 chips from another region
	$(CARGO) test --release --workspace --test e2e -- --ignored --nocapture chips::measure

bench-exec: release-tools ## the benchmarks of exec and scp; needs root and sshd
	$(CARGO) test --release --workspace --test e2e -- --ignored --nocapture entering::measure

.PHONY: bench-timings bench-mesh bench-platforms trial-slow-link
bench-timings: build ## the timings that tests record, against their targets (needs an idle machine; FOLDERS=path selects some)
	scripts/bench-timings.py $(FOLDERS)

bench-mesh: setup ## requests a second between two nodes' meshes, over QUIC and TCP
	$(CARGO) test --release --lib --package workspace-features --package node-mesh -- --ignored --nocapture requests_per_second

PLATFORMS = $(or $(CAUSEWAY_BACKENDS_DIR),$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/causeway/backends)
bench-platforms: release-tools ## 1,000 short jobs through the Slurm and Kubernetes plugins, after `make backends KEEP=1 BACKENDS="slurm kubernetes"`
	runner=$$(CARGO="$(CARGO)" scripts/runner.sh) && CAUSEWAY_RUNNER=$$runner CAUSEWAY_SLURM=$(PLATFORMS)/slurm \
		$(CARGO) test --release --workspace --test adapters -- --ignored --nocapture g_short_tasks
	export CAUSEWAY_KUBERNETES=$(PLATFORMS)/kubernetes/run; for variables in "" CAUSEWAY_BY_RUNNER=1; do \
		env $$variables $(CARGO) test --release --workspace --test adapters -- --ignored --nocapture measure_short_jobs || exit; \
	done

.PHONY: trial-machines
trial-machines: build ## machines from another region through an outage and a restore, after `make backends KEEP=1 BACKENDS="openstack vmware"`
	python3 -B tests/machines/run.py --programs $(BIN) --platforms $(PLATFORMS)

.PHONY: trial-restore
trial-restore: $(if $(PROGRAMS),,build) ## every kind of change, a backup among them, and a restore, with 2 and 3 regions (needs root; docs/internals/trials.md)
	for regions in 2 3; do for escrow in "" --withdraw; do \
		$(RECOVERY) --regions $$regions $$escrow --split || exit; \
		for seed in $(RESTORE_SEEDS); do $(RECOVERY) --regions $$regions $$escrow --seed $$seed || exit; done; \
	done; done

trial-slow-link: build ## a region joins a registry of 10,000 identifiers over a link of 500 kbit/s (needs root)
	@scripts/setup.sh test
	$(CARGO) test --workspace --test e2e -- --ignored relaying::

.PHONY: trial-thirty
trial-thirty: build ## 30 regions assemble with at most 90 votes, lose 15, and still decide
	$(CARGO) test --workspace --test e2e -- --ignored --nocapture proposals::thirty

GATEWAY_TOOLS = $(CARGO_TARGET_DIR)/gateway-tools
gateway-tools:
	python3 -m venv $(GATEWAY_TOOLS) && $(GATEWAY_TOOLS)/bin/pip install --quiet openai==3.76.1 sglang-router==0.3.2

bench-gateway: release-tools gateway-tools ## the benchmarks of /openai/v1; MOONCAKE=FILE adds the router on that trace
	ulimit -n 16384 && PYTHON=$(GATEWAY_TOOLS)/bin/python NGINX_PROGRAM=$$(scripts/nginx.sh) \
		$(CARGO) test --release --workspace --test e2e -- --ignored --nocapture --test-threads=1 gateway::measure
	$(if $(MOONCAKE),MOONCAKE=$(abspath $(MOONCAKE)) $(CARGO) test --release --lib --package workspace-features --package node-gateway -- --ignored --nocapture mooncake)

trial-gateway: build gateway-tools ## the official openai client against /openai/v1
	PYTHON=$(GATEWAY_TOOLS)/bin/python $(CARGO) test --workspace --test e2e -- --ignored gateway::the_official_client

trial-serving: build ## llama.cpp and the official clients through faults, drains and updates (needs root and conda)
	"$$(scripts/llama.sh)/bin/python" -B tests/e2e/jobs/serving/trial/main.py $(EVENTS)

trial-exec: build ## real mpirun across workers, and a real JupyterLab cell; needs Open MPI, and downloads JupyterLab
	$(CARGO) test --workspace --test e2e -- --ignored entering::real

evaluate: release-tools ## compare with the figures of the paper (docs/internals/paper.md); SITES=dir with sites.csv and sites_rtt.csv
	@mkdir -p $(RELEASE)/../bench
	@# A measurement that fails on this machine is shown as not run.
	-$(RELEASE)/bench resolve 20000 5 > $(RELEASE)/../bench/new && mv $(RELEASE)/../bench/new $(RELEASE)/../bench/resolve.json
	-$(RELEASE)/bench available 45 > $(RELEASE)/../bench/new && mv $(RELEASE)/../bench/new $(RELEASE)/../bench/available.json
	$(RELEASE)/netsim evaluate --measured $(RELEASE)/../bench $(if $(SITES),--data $(SITES))

sim: build ## every fault scenario of the simulator, with 20 seeds
	$(SWEEP) 20

sim-governance: build ## simulate votes under partitions, absences and wrong clocks, with 200 seeds
	$(BIN)/netsim governance --seed $(SEED) --count 200

goodput: build ## simulate 30 days of long jobs under restarts, crashes and partitions
	$(BIN)/netsim goodput

sim-long: release-tools ## every fault scenario with SEEDS seeds (2000 take about 90 minutes)
	$(RELEASE)/netsim sweep --seed $(SEED) --count $(SEEDS)

fuzz: setup ## every fuzz target under libFuzzer, for MINUTES minutes each. TARGETS="imports tokens" selects some
	scripts/fuzz.sh $(MINUTES) $(TARGETS)

chaos: release-tools ## kill -9 nodes at POINTS seeded points of a working federation
	$(RELEASE)/chaos --points $(POINTS) --seed $(SEED)

soak: release-tools ## five nodes under load and seeded faults for MINUTES minutes, 30 by default (needs root)
	@scripts/setup.sh soak
	$(RELEASE)/soak --minutes $(if $(filter file,$(origin MINUTES)),30,$(MINUTES)) --seed $(SEED) --output $(CARGO_TARGET_DIR)/soak

soak-standby: release-tools ## both nodes of a region under seeded faults for MINUTES minutes (needs root)
	@scripts/setup.sh soak
	$(RELEASE)/soak --standby --minutes $(MINUTES) --seed $(SEED) --output $(CARGO_TARGET_DIR)/soak

mix: build ## all features together under seeded events, for about MINUTES minutes, 5 by default (needs root; OLD=path/to/causeway adds an upgrade; NETWORK=1 draws only network events, CUSTODY=1 those that endanger data)
	@scripts/setup.sh mix
	$(BIN)/soak --mix --minutes $(if $(filter file,$(origin MINUTES)),5,$(MINUTES)) --seed $(SEED) --output $(CARGO_TARGET_DIR)/soak \
		$(if $(PROGRAMS),--programs $(PROGRAMS)) $(if $(OLD),--old $(OLD)) $(if $(REGIONS),--regions $(REGIONS)) $(if $(EVENTS),--events $(EVENTS)) \
		$(if $(NETWORK),--network) $(if $(CUSTODY),--custody)

mix-leak: build ## shows that the mix finds a restricted record outside its province, by letting one out (needs root)
	@scripts/setup.sh mix
	$(BIN)/soak --mix --plant-leak --regions 2 --events restart --output $(CARGO_TARGET_DIR)/soak

mix-overspend: build ## shows that the mix finds a hard limit that is exceeded, by letting a project overspend (needs root)
	@scripts/setup.sh mix
	$(BIN)/soak --mix --plant-overspending --regions 2 --events restart --output $(CARGO_TARGET_DIR)/soak

mix-overcharge: build ## shows that the mix finds a task that is charged more than its quote, by planting one (needs root)
	@scripts/setup.sh mix
	$(BIN)/soak --mix --plant-overcharge --regions 2 --events restart --output $(CARGO_TARGET_DIR)/soak

upgrade-test: build ## upgrade the last release's nodes in every order, while jobs run (OLD=path/to/causeway skips its build)
	old=$$($(if $(OLD),realpath -e -- "$(OLD)",scripts/old-release.sh $(OLD_COMMIT))) \
		&& CAUSEWAY_OLD=$$old $(CARGO) test --workspace --test e2e -- --ignored --test-threads=2 upgrade::

.PHONY: record-release
record-release: setup ## record COMMIT as a release, and begin the next version (docs/internals/releases.md)
	scripts/record-release.py $(or $(COMMIT),$(error name the released commit, as in COMMIT=v0.5.0)) $(if $(ARCHIVE),--archive "$(ARCHIVE)")

.PHONY: test-host
test-host: ## the packages on a host with systemd, in a QEMU guest (needs root; slow; options: tests/packages/host/run.sh)
	@scripts/setup.sh host
	@$(if $(DEB)$(PROGRAMS),,$(MAKE) setup &&) CARGO="$(CARGO)" OLD_COMMIT=$(OLD_COMMIT) tests/packages/host/run.sh

.PHONY: idle-traffic
idle-traffic: build ## measure the idle traffic of 30 regions (POOLS=20 each; needs root)
	$(CARGO) test --workspace --test e2e --no-run
	unshare --net sh -c 'ip link set lo up && exec "$$@"' sh \
		env $(CARGO) test --workspace --test e2e -- --ignored --nocapture catalogue::idle_traffic

schemathesis: build ## call every route with generated requests and a viewer's token (needs Python's venv)
	python3 -m venv $(CARGO_TARGET_DIR)/schemathesis
	$(CARGO_TARGET_DIR)/schemathesis/bin/pip install --quiet schemathesis==4.32.5
	SCHEMATHESIS=$(CARGO_TARGET_DIR)/schemathesis/bin/st $(CARGO) test --workspace --test e2e -- --ignored --nocapture schemathesis::

focus: build ## check the FOCUS export with the FinOps Foundation's validator (needs Python 3.12; PYTHON=path selects it)
	$(PYTHON) -m venv $(CARGO_TARGET_DIR)/focus
	$(CARGO_TARGET_DIR)/focus/bin/pip install --quiet focus-validator==2.2.1 'pyarrow<22'
	FOCUS_VENV=$(CARGO_TARGET_DIR)/focus $(CARGO) test --workspace --test e2e -- --ignored --nocapture settlement::

.PHONY: models
models: build ## run a task with a real model (downloads 269 MB from huggingface.co)
	$(CARGO) test --workspace --test e2e -- --ignored --nocapture models::

.PHONY: torchrun
torchrun: build $(PYTORCH)/bin/torchrun ## train with PyTorch on two workers in network namespaces (needs root and micromamba; PYTORCH=folder of its environment)
	CAUSEWAY_PYTORCH="$(PYTORCH)" $(CARGO) test --workspace --test e2e -- --ignored --nocapture gangs::

$(PYTORCH)/bin/torchrun:
	micromamba create --yes --quiet --prefix "$(PYTORCH)" --override-channels --channel conda-forge pytorch-cpu

.PHONY: marathon
marathon: build $(PYTORCH)/bin/torchrun ## torchrun through 20 disruptions, on workers and on Slurm (needs root; takes hours; docs/internals/trials.md)
	@scripts/setup.sh test
	@$(if $(filter workers,$(MARATHON_SITES)),scripts/registry.sh >/dev/null) # the marathon has no network to download it
	$(MARATHON) --only die --lose-origin
	for site in $(MARATHON_SITES); do for seed in $(MARATHON_SEEDS); do \
		$(MARATHON) --site $$site --seed $$seed --program torchrun --pytorch "$(PYTORCH)" $$(test $$site != workers || echo --recovery 60) || exit; \
	done; done

.PHONY: trial-slurm-ssh
trial-slurm-ssh: build ## Slurm through an ordinary account: conformance, ten minutes without SSH, a user for each origin, the relay (needs root)
	@$(MAKE) backends BACKENDS=slurm-ssh
	python3 -B tests/marathon/run_slurm_ssh.py --programs $(BIN) $(CASES)

.PHONY: trial-slurm-centres
trial-slurm-centres: build ## a task, a gang and a volume's deletion under the rules of five real Slurm centres (needs root)
	python3 -B tests/marathon/run_slurm_centres.py --programs $(BIN) $(CENTRES)

.PHONY: trial-libraries
trial-libraries: build $(LIBRARIES_ENV)/bin/snakemake ## kill Transformers, Orbax, Optuna and Snakemake, and share a folder, on workers and on Slurm (needs root and micromamba; docs/internals/trials.md)
	@scripts/setup.sh test
	for site in $(MARATHON_SITES); do \
		python3 -B tests/marathon/run_libraries.py --programs $(BIN) --environment "$(LIBRARIES_ENV)" --site $$site --seed $(SEED) $(if $(LIBRARIES),--only $(LIBRARIES)) || exit; \
	done

$(LIBRARIES_ENV)/bin/snakemake:
	micromamba create --yes --quiet --prefix "$(LIBRARIES_ENV)" --override-channels --channel conda-forge python=3.12 pip pytorch-cpu=2.13.0
	"$(LIBRARIES_ENV)/bin/python" -m pip install --quiet --requirement tests/marathon/libraries/requirements.txt

wheel: ## a wheel with the Python SDK and a client-only `causeway`, in dist/ (TARGET and other options: scripts/wheel.sh)
	@CARGO="$(CARGO)" scripts/wheel.sh

.PHONY: trial-windows
trial-windows: build ## the Windows wheel's program under Wine, against a real node (needs root; options: tests/packages/windows/run.sh)
	tests/packages/windows/run.sh $(BIN)/causeway $(CASES)

examples: build ## run examples/ on three local regions (needs root and conda; slow). EXAMPLES=sweep selects one
	@scripts/setup.sh test
	examples/run.sh $(EXAMPLES)

example-serve: build ## serve a real model with llama.cpp in two local regions, and kill one (needs conda)
	examples/serve/run.sh

sdk: build ## run the commands of docs/internals/write-an-adapter.md, in Rust and in Python
	$(CARGO) test --workspace --test e2e -- --include-ignored sdk::

backends: build ## install, start and test real control planes (needs root; slow). BACKENDS=slurm selects one
	@CARGO="$(CARGO)" KEEP=$(if $(filter 1,$(KEEP)),1,0) scripts/backends/up.sh $(BACKENDS)

backends-down: ## stop what `make backends KEEP=1` left running
	@scripts/backends/down.sh

clean: ## remove the ring's data; the build stays
	rm -rf -- "$(DATA)"

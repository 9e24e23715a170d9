# The run, test and lint targets share Cargo's dev profile; with RELEASE=1, they run and test the optimized build. Benchmarks are always
# optimized. The target directory is outside the checkout, so a fresh clone reuses the compiled dependencies.

TRICORD_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tricord
CARGO_TARGET_DIR ?= $(TRICORD_CACHE)/target
export TRICORD_CACHE CARGO_TARGET_DIR
# Extend PATH, because a shell opened before rustup was installed does not include Cargo's directory.
# The cache contains Node.js only if the system's version is too old. Debian installs nginx in /usr/sbin.
export PATH := $(TRICORD_CACHE)/node/bin:$(PATH):$(HOME)/.cargo/bin:$(TRICORD_CACHE)/nextest/bin:/usr/sbin
# Unlike plain Cargo, fail if the web UI cannot be built. Changing this variable does not cause a rebuild.
export TRICORD_UI_REQUIRED ?= 1
export RELEASE

PROFILE = $(if $(filter 1,$(RELEASE)),release,dev)
TRICORD = $(CARGO_TARGET_DIR)/$(PROFILE:dev=debug)/tricord
VERSION ?= $(shell . scripts/environment.sh && workspace_version)
# The commit that packages and images report. Unlike the binary's own detection, it marks uncommitted changes.
COMMIT ?= $(shell git describe --always --abbrev=12 --exclude='*' --dirty 2>/dev/null)
IMAGE ?= tricord:$(VERSION)
CARGO_TEST = scripts/test.sh --cargo
UI_NPM = TRICORD_BIN="$(abspath $(TRICORD))" npm --prefix ui/web
SHELLCHECK = $(TRICORD_CACHE)/ruff/bin/shellcheck --external-sources
RUFF = RUFF_NO_CACHE=true $(TRICORD_CACHE)/ruff/bin/ruff
ARGS ?=

SEEDS ?= 1..30
QUERIES ?= 400

.PHONY: help run demo binary build build-dist image image-archive check-version test test-all test-packages test-dist test-pipelines test-build test-unit test-ui simulate soak fuzz fuzz-promql bench bench-parts bench-blocks bench-promql bench-metadata bench-ui lab screenshots lint check-without-sql fmt package deps runner-deps test-deps pipeline-deps ui-deps ruff-deps browser-deps clean-data

help: ## lists the available targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: binary ## installs missing dependencies, then builds and starts the development build (ARGS="--retention 7d" RELEASE=1)
	exec env -u TRICORD_UI_REQUIRED $(TRICORD) $(ARGS)

demo: binary ## starts tricord with a simulated shop and an incident in progress (ARGS=--help lists the options)
	exec env -u TRICORD_UI_REQUIRED $(TRICORD) demo $(ARGS)

binary: deps ## builds the binary of `make run` without starting it
	cargo build --profile $(PROFILE) --locked --package tricord

build build-dist soak bench: override RELEASE = 1
bench-%: override RELEASE = 1

build: deps ## builds the optimized binary, for deployments and measurements
	cargo build --release --locked --package tricord

# The crate compiles RocksDB, so that a distributed binary does not depend on whether the machine has a client for conda-forge.
build-dist:
	@ROCKSDB_COMPILE=1 scripts/install-deps.sh build
	ROCKSDB_COMPILE=1 CARGO_BUILD_JOBS=$$(. scripts/environment.sh && build_jobs) \
		TRICORD_COMMIT="$(COMMIT)" cargo build --release --locked --package tricord

package: check-version build-dist ## builds a Debian package and tarball, the Helm chart, an SBOM and checksums in dist/
	@scripts/install-deps.sh package
	TRICORD="$(CARGO_TARGET_DIR)/release/tricord" deploy/packages/make.sh

image: ## builds a container image with Docker (IMAGE=tricord:VERSION)
	docker build --build-arg TRICORD_COMMIT="$(COMMIT)" --tag "$(IMAGE)" --file deploy/Dockerfile .

image-archive: image ## builds the container image, checks that it starts, and saves it in dist/ for `docker load`
	docker run --rm "$(IMAGE)" --version
	mkdir -p dist
	docker save --output dist/tricord-image-$(VERSION)-linux-$$(uname -m).tar "$(IMAGE)"
	gzip --force dist/tricord-image-*.tar

check-version: ## checks that the chart, the manifests, the manual, the changelog and a Git tag have Cargo.toml's version (TAG=v1.2.3)
	@scripts/check-version.sh $(TAG)

test: deps ## runs the unit and end-to-end tests that need only the build tools
	@scripts/test-suite.sh test

test-all: deps test-deps browser-deps ## runs `make test`, then the tests that need peers, SDKs, a browser, object storage and Kubernetes
	@scripts/test-suite.sh test-all

test-pipelines: deps pipeline-deps ## runs the tests that need Kafka, the OpenTelemetry Collector and Java agent, and pyroscope-go
	@scripts/test-suite.sh test-pipelines

test-packages: binary ## packages the binary of `make run`, and installs and runs the packages in a minimal Debian system (needs root)
	@scripts/install-deps.sh test
	TRICORD="$(TRICORD)" deploy/tests/packages.sh

test-dist: DIST_DIR = $(TRICORD_CACHE)/packaged
test-dist: package deps runner-deps ## runs `make package`, and then the end-to-end tests against the binary in its tarball
	rm -rf $(DIST_DIR) && mkdir -p $(DIST_DIR)
	tar --extract --file dist/tricord-$(VERSION)-linux-$$(uname -m).tar.gz --directory $(DIST_DIR) --strip-components=1
	PACKAGED_BINARY=$(DIST_DIR)/tricord scripts/test.sh --test integration --filterset 'package(=tricord)' --test-threads 5

test-build: deps ## compiles the binary and all tests
	$(CARGO_TEST) --no-run

test-ui: browser-deps binary ## runs the web UI's unit tests and its acceptance walks in Chromium
	$(UI_NPM) test
	$(UI_NPM) run walks

# The benchmark package has no library, so --lib builds nothing from it. Selecting it enables the same features as `make test`.
test-unit: deps runner-deps ## runs the unit tests of one crate (CRATE=proxy ARGS=part_of_a_name)
	cargo nextest run --cargo-profile $(PROFILE) --locked --package tricord-$(CRATE) --package tricord-bench --lib $(ARGS)

fuzz-promql: test-deps deps ## compares random queries with Debian's Prometheus and fuzzes the parser (SEEDS=1..30 QUERIES=400)
	FUZZ_SEED=$(firstword $(subst ., ,$(SEEDS))) FUZZ_TEXTS=5000000 \
		$(CARGO_TEST) --test parser_fuzz -- --nocapture
	FUZZ_SEEDS=$(SEEDS) FUZZ_QUERIES=$(QUERIES) \
		$(CARGO_TEST) --test integration differential -- --include-ignored --nocapture

fuzz: SECONDS = 600
fuzz: deps ## runs coverage-guided fuzzing on all decoders and parsers (SECONDS=600 TARGET=promql)
	scripts/fuzz.sh $(SECONDS) $(TARGET)

simulate: SEEDS = 1..20000
simulate: deps ## simulates the shard protocol and placement with random faults and injected bugs (SEEDS=1..20000)
	SIMULATE_SEEDS=$(SEEDS) $(CARGO_TEST) --test simulation -- --nocapture

soak: deps test-deps pipeline-deps ## repeats the randomized tests, and runs long tests of kills, partitions, shard moves and upgrades (SOAK_SEED=1 SOAK_OLD_BINARY=…)
	@scripts/test-suite.sh soak

bench: build ## compares Tricord with its peers, and updates the published tables; see bench/README.md (ARGS="--parts logs,sql")
	@scripts/install-deps.sh bench $(if $(findstring cold,$(ARGS)),s3)
	cargo build --release --locked --workspace --bin tricord-bench
	cargo test --release --locked --workspace --bin tricord-bench
	$(TRICORD_CACHE)/bench-venv/bin/python -m doctest bench/workloads/event_queries.py
	$(TRICORD_CACHE)/bench-venv/bin/python -m bench.run --tricord $(TRICORD) --generator $(TRICORD)-bench $(ARGS)

bench-parts: deps ## runs microbenchmarks of decoding, codecs, the head and series selection (ARGS=head filters, ARGS=--quick runs each once)
	cargo bench --profile release --locked --package tricord-bench --bench decode --bench storage -- $(ARGS)

bench-blocks: deps ## measures the size of log blocks, and their encoding and decoding throughput
	cargo bench --profile release --locked --package tricord-bench --bench events

bench-promql: deps ## benchmarks the PromQL engine on in-memory data (ARGS=range/1000/ filters, ARGS=--quick runs each once)
	cargo bench --profile release --locked --package tricord-bench --bench promql -- $(ARGS)

bench-metadata: deps ## measures the metadata service and placement with 125 and 500 simulated data nodes
	$(CARGO_TEST) --test simulation measures_large_clusters -- --ignored --nocapture

bench-ui: browser-deps build ## measures the web UI against its performance budgets
	$(UI_NPM) run bench

lab: ## records faults of a real application for scoring root cause analysis; see bench/lab/README.md (ARGS="DIRECTORY --seed 1")
	bench/lab/setup.sh
	$(TRICORD_CACHE)/lab/venv/bin/python -m bench.lab.record $(ARGS)

screenshots: browser-deps binary ## regenerates the screenshots of the web UI
	$(UI_NPM) run screenshots

lint: check-version ui-deps ruff-deps deps ## checks formatting, clippy (warnings are errors), the web UI's types and lints, Python (ruff.toml), shell scripts, GitHub workflows and the dependency policy (deny.toml)
	cargo fmt --all --check
	$(UI_NPM) run lint
	$(RUFF) format --check
	$(RUFF) check
	$(SHELLCHECK) scripts/build-plan.sh scripts/configure-cargo.sh scripts/*-wrapper.sh scripts/environment.sh scripts/test*.sh scripts/actionlint.sh scripts/check-version.sh deploy/packages/*.sh deploy/tests/kubernetes.sh deploy/tests/in-node.sh
	@scripts/actionlint.sh
	cargo clippy --locked --workspace --all-targets -- -D warnings
	@scripts/deny.sh

check-without-sql: deps ## checks that the binary compiles without the Cargo feature sql
	cargo check --locked --package tricord --no-default-features

fmt: ui-deps ruff-deps ## formats the code
	cargo fmt --all
	$(UI_NPM) run format
	$(RUFF) format

deps: ## installs the system packages and RocksDB, and configures plain Cargo and editors to share make's build
	@scripts/install-deps.sh build
	@scripts/rocksdb.sh build
	@scripts/configure-cargo.sh

runner-deps:
	@scripts/install-deps.sh nextest

test-deps: deps runner-deps
	@scripts/install-deps.sh test kube containers s3 profilers

pipeline-deps: deps
	@scripts/install-deps.sh kube pipelines

ui-deps:
	@scripts/install-deps.sh ui

ruff-deps:
	@scripts/install-deps.sh ruff

browser-deps:
	@scripts/install-deps.sh ui browser

clean-data: ## removes ./tricord-data
	rm -rf tricord-data

# One cargo profile (release) and one target folder for run, test and lint. The folder lies outside the checkout, so a
# fresh clone finds a warm one.

TRICORD_CACHE ?= $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tricord
CARGO_TARGET_DIR ?= $(TRICORD_CACHE)/target
export TRICORD_CACHE CARGO_TARGET_DIR
# A shell that was opened before rustup was installed does not have it yet.
export PATH := $(PATH):$(HOME)/.cargo/bin:$(TRICORD_CACHE)/nextest/bin

# RocksDB is built by scripts/rocksdb.sh and linked, which takes a quarter of the time that its crate takes to compile it.
# ROCKSDB_COMPILE=1 lets the crate do it all the same; a ROCKSDB_LIB_DIR of your own is left as it is.
ifeq ($(ROCKSDB_COMPILE)$(filter-out $(TRICORD_CACHE)/rocksdb/%,$(ROCKSDB_LIB_DIR)),)
ROCKSDB_BUILT := $(shell TRICORD_CACHE="$(TRICORD_CACHE)" scripts/rocksdb.sh dir)
endif
ifneq ($(ROCKSDB_BUILT),)
export ROCKSDB_LIB_DIR := $(ROCKSDB_BUILT)
export ROCKSDB_STATIC := 1
endif

TRICORD = $(CARGO_TARGET_DIR)/release/tricord
CARGO_TEST = scripts/test.sh --cargo
ARGS ?=

SEEDS ?= 1..30
QUERIES ?= 400

.PHONY: help run build test test-unit simulate soak fuzz fuzz-promql bench bench-parts bench-choices bench-promql lint fmt package deploy-check deps test-deps rocksdb env clean-data

help: ## shows this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

run: build ## installs what is missing, builds, starts tricord (ARGS="--retention 7d" are passed on)
	exec $(TRICORD) $(ARGS)

build: rocksdb ## builds the release binary
	cargo build --release --locked --bin tricord

package: build ## makes a Debian package and a tarball of the release binary in dist/
	@scripts/install-deps.sh package
	TRICORD="$(TRICORD)" deploy/packages/make.sh

test: test-deps rocksdb ## runs all tests: unit tests, end-to-end tests and the checks of deploy/
	scripts/test.sh
	deploy/check.sh

# The benchmark package has no library, so nothing of it is built. Selecting it enables the same features as in `make test`.
test-unit: rocksdb ## runs the unit tests of one crate (CRATE=proxy ARGS=part_of_a_name)
	@scripts/install-deps.sh nextest
	cargo nextest run --release --locked --package tricord-$(CRATE) --package tricord-bench --lib $(ARGS)

fuzz-promql: test-deps rocksdb ## random queries against Debian's Prometheus, random texts for the parser (SEEDS=1..30 QUERIES=400)
	FUZZ_SEED=$(firstword $(subst ., ,$(SEEDS))) FUZZ_TEXTS=5000000 \
		$(CARGO_TEST) --test parser_fuzz -- --nocapture
	FUZZ_SEEDS=$(SEEDS) FUZZ_QUERIES=$(QUERIES) \
		$(CARGO_TEST) --test integration differential -- --nocapture

fuzz: SECONDS = 600
fuzz: rocksdb ## coverage-guided fuzzing of all decoders and parsers (SECONDS=600 TARGET=promql)
	scripts/fuzz.sh $(SECONDS) $(TARGET)

simulate: SEEDS = 1..20000
simulate: rocksdb ## the shard protocol and placement under random faults (SEEDS=1..20000), with bugs put in on purpose
	SIMULATE_SEEDS=$(SEEDS) $(CARGO_TEST) --test simulation -- --nocapture

soak: test-deps rocksdb ## kills, partitions, moves and upgrades of real processes for many minutes (SOAK_KILLS=100 SOAK_MOVES=20 SOAK_SEED=1 SOAK_OLD_BINARY=…)
	$(CARGO_TEST) --test integration faults -- --ignored --nocapture --test-threads 1 \
		$(if $(SOAK_OLD_BINARY),,--skip an_older_build) \
		$(shell [ -w /sys/fs/cgroup/blkio/cgroup.procs ] || echo --skip a_slow_disk)

bench: build ## beside VictoriaMetrics and Prometheus: load, queries, memory, restart (ARGS="--parts query --asks 25")
	@scripts/install-deps.sh bench
	cargo test --release --locked --workspace --bin tricord-bench
	cargo build --release --locked --workspace --bin tricord-bench
	$(CARGO_TARGET_DIR)/release/tricord-bench --tricord $(TRICORD) --dir $(TRICORD_CACHE)/bench $(ARGS)

bench-parts: rocksdb ## decoding, codecs, the head and selecting series, each alone (ARGS=head runs a part, ARGS=--quick all once)
	cargo bench --profile release --locked --package tricord-bench --bench decode --bench storage -- $(ARGS)

bench-choices: rocksdb ## what the log and the order of series in blocks rest on: entries a second, bytes, reading
	cargo bench --profile release --locked --package tricord-bench --bench design_alternatives

bench-promql: rocksdb ## the PromQL engine in memory (ARGS=range/1000/ runs a part, ARGS=--quick all once)
	cargo bench --profile release --locked --package tricord-bench --bench promql -- $(ARGS)

lint: rocksdb ## formatting, clippy with warnings as errors, and what dependencies are allowed (deny.toml)
	cargo fmt --all --check
	cargo clippy --release --locked --workspace --all-targets -- -D warnings
	@scripts/deny.sh

fmt: ## formats the code
	cargo fmt --all

deps:
	@scripts/install-deps.sh build

# What the recipes above build, before cargo links it.
rocksdb: deps
	@[ -z "$(ROCKSDB_BUILT)" ] || scripts/rocksdb.sh build

env: ## prints the variables for cargo by hand: eval "$$(make -s env)"
	@echo 'export CARGO_TARGET_DIR="$(CARGO_TARGET_DIR)"'
	@[ -z "$(ROCKSDB_BUILT)" ] || echo 'export ROCKSDB_LIB_DIR="$(ROCKSDB_LIB_DIR)" ROCKSDB_STATIC=1'

test-deps:
	@scripts/install-deps.sh build test nextest kube s3

clean-data: ## removes ./tricord-data
	rm -rf tricord-data

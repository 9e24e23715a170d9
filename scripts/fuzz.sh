#!/bin/sh
# Runs the fuzz targets under libFuzzer with coverage guidance, on stable Rust. `make fuzz` calls this script.
#
#   scripts/fuzz.sh SECONDS          runs all targets in turn, and divides the time between them
#   scripts/fuzz.sh SECONDS TARGET   runs one target
#
# The corpus persists between runs in $TRICORD_CACHE/fuzz/corpus/TARGET. Failing inputs are saved in
# $TRICORD_CACHE/fuzz/artifacts/TARGET.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

total_seconds=${1:?usage: scripts/fuzz.sh SECONDS [TARGET]}
targets=${2:-}
dir="$TRICORD_CACHE/fuzz"
host=$(rustc -vV | sed -n 's/^host: //p')
fuzzer="$dir/target/$host/release/tricord-fuzz"

# --config adds to the flags in .cargo/config.toml, which RUSTFLAGS would replace. --target keeps build scripts
# uninstrumented. Instrumented code can fail to link with several codegen units.
unset RUSTFLAGS CARGO_ENCODED_RUSTFLAGS FUZZ_TARGET
CARGO_INCREMENTAL=0 cargo build --release --locked --package tricord-fuzz --features libfuzzer \
    --target "$host" --target-dir "$dir/target" --config "target.$host.rustflags = [
        '-Ccodegen-units=1',
        '-Cpasses=sancov-module',
        '-Cllvm-args=-sanitizer-coverage-level=4',
        '-Cllvm-args=-sanitizer-coverage-inline-8bit-counters',
        '-Cllvm-args=-sanitizer-coverage-pc-table',
        '-Cllvm-args=-sanitizer-coverage-trace-compares',
    ]"

[ -n "$targets" ] || targets=$("$fuzzer")
count=$(echo "$targets" | wc -l)
# libFuzzer treats 0 as no limit.
seconds=$((total_seconds > count ? total_seconds / count : 1))

scratch=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM
# Match the 2 MiB stacks of the server's threads.
# shellcheck disable=SC3045
ulimit -s 2048

status=0
for target in $targets; do
    corpus="$dir/corpus/$target"
    artifacts="$dir/artifacts/$target"
    mkdir -p "$artifacts"
    echo "tricord: fuzzing $target for $seconds seconds" >&2
    FUZZ_TARGET="$target" FUZZ_CORPUS="$corpus" FUZZ_SCRATCH="$scratch/$target" "$fuzzer" "$corpus" \
        -artifact_prefix="$artifacts/" -max_total_time="$seconds" -max_len=65536 -timeout=10 -rss_limit_mb=2048 \
        -verbosity=0 -print_funcs=0 -print_final_stats=1 && continue
    status=1
    # libFuzzer cannot save an input that overflows the stack, so the driver keeps a copy of the current input.
    if [ -f "$scratch/$target/input" ]; then
        cp "$scratch/$target/input" "$artifacts/last-input"
        echo "tricord: $target failed; reproduce with: FUZZ_TARGET=$target $fuzzer $artifacts/last-input" >&2
    fi
done
exit "$status"

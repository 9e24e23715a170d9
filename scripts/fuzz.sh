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
fuzzer="$CARGO_TARGET_DIR/debug/tricord-fuzz"

# The dev profile has overflow checks. Only the workspace is instrumented, so the dependencies of `make run` are reused. Cargo
# keeps the crates that it compiles with a workspace wrapper apart from the others.
unset FUZZ_TARGET
CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER="$PWD/scripts/fuzz-wrapper.sh" \
    cargo build --locked --package tricord-fuzz --features libfuzzer

[ -n "$targets" ] || targets=$("$fuzzer")
count=$(echo "$targets" | wc -l)
# libFuzzer treats 0 as no limit.
seconds=$((total_seconds > count ? total_seconds / count : 1))

scratch=$(mktemp -d -p /dev/shm 2>/dev/null || mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM
# Match the smallest stacks of the server's threads.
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

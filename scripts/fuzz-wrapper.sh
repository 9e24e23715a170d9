#!/bin/sh
# Adds libFuzzer's coverage instrumentation to a crate of the workspace (see scripts/fuzz.sh).

# Build scripts are not linked with libFuzzer.
[ "${CARGO_CRATE_NAME:-}" != build_script_build ] || exec "$@"

# Instrumented code can fail to link with several codegen units.
exec "$@" -C codegen-units=1 -C passes=sancov-module \
    -C llvm-args=-sanitizer-coverage-level=4 \
    -C llvm-args=-sanitizer-coverage-inline-8bit-counters \
    -C llvm-args=-sanitizer-coverage-pc-table \
    -C llvm-args=-sanitizer-coverage-trace-compares

#!/bin/sh
# Shortens compilation in ways that a Cargo profile cannot express (see .cargo/config.toml).
# Only adjust thresholds here. A custom pass list with LLVM's fast instruction selection miscompiles safe code.

# INCREMENTAL_BUILD=1 makes repeated edits of a workspace crate faster. Unlike CARGO_INCREMENTAL, it does not rebuild the other crates.
case "${INCREMENTAL_BUILD:-}:${CARGO_PKG_NAME:-}" in
    1:tricord*) set -- "$@" -C incremental="${CARGO_TARGET_DIR:-target}/release/incremental" -C codegen-units=16 ;;
esac

case " $* " in
    *" --test "*)
        # A profile applies to a package's library and its tests alike, so a second profile for tests would compile every library
        # again. Here only the test harness gets less optimization; it links the libraries and runs the binary of `make build`.
        case "$CARGO_CRATE_NAME" in
            # These tests compute for longer than it takes to optimize them.
            tricord_storage | simulation) exec "$@" -C opt-level=1 -C llvm-args=-inline-threshold=25 ;;
            *) exec "$@" -C opt-level=0 -C debug-assertions=off -C codegen-units=8 ;;
        esac
        ;;
    # LLVM's default threshold of 225 copies large functions into their callers, which takes about a sixth of the compile time. Functions
    # that are small, are marked #[inline] or have a single caller are still inlined. Level 1 has the higher threshold, because
    # rustc does not simplify its functions first.
    *" opt-level=1 "*) exec "$@" -C llvm-args=-inline-threshold=75 ;;
    *" opt-level=2 "*) exec "$@" -C llvm-args=-inline-threshold=50 ;;
    *) exec "$@" ;;
esac

#!/bin/sh
# Shortens compilation in ways that a Cargo profile cannot express (see .cargo/config.toml).

# INCREMENTAL_BUILD=1 makes repeated edits of a workspace crate faster. Unlike CARGO_INCREMENTAL, it does not rebuild the other crates.
case "${INCREMENTAL_BUILD:-}:${CARGO_PKG_NAME:-}" in
    1:tricord*) set -- "$@" -C incremental="${CARGO_TARGET_DIR:-target}/release/incremental" -C codegen-units=16 ;;
esac

# These passes remove the cost of Rust's abstractions but leave loops as they are, in 70% of the compile time of level 1.
compile_with_basic_passes() {
    exec "$@" -C no-prepopulate-passes -C llvm-args='-inline-threshold=75 -fast-isel' \
        -C passes='function(sroa,simplifycfg),cgscc(inline,function(sroa,early-cse,simplifycfg)),globaldce'
}

case " $* " in
    # The fuzzer needs its instrumentation pass.
    *sancov*) exec "$@" ;;
    *" --test "*)
        # A profile applies to a package's library and its tests alike, so a second profile for tests would compile every library
        # again. Here only the test harness gets less optimization; it links the libraries and runs the binary of `make build`.
        case "$CARGO_CRATE_NAME" in
            # These tests compute for longer than it takes to optimize them.
            simulation) exec "$@" -C opt-level=1 ;;
            tricord_storage) compile_with_basic_passes "$@" -C opt-level=1 ;;
            *) exec "$@" -C opt-level=0 -C debug-assertions=off -C codegen-units=8 ;;
        esac
        ;;
    # LLVM's default threshold of 225 copies large functions into their callers, which takes about a sixth of the compile time. Functions
    # that are small, are marked #[inline] or have a single caller are still inlined. Level 1 has the higher threshold, because
    # rustc does not simplify its functions first.
    *" opt-level=1 "*)
        case "$CARGO_CRATE_NAME" in
            # These crates have loops over the rows of SQL queries.
            arrow_* | chrono | datafusion_functions* | datafusion_physical_expr | pgwire | tricord_postgres | tricord_proxy_sql)
                exec "$@" -C llvm-args=-inline-threshold=75
                ;;
            *) compile_with_basic_passes "$@" ;;
        esac
        ;;
    # Arrow instantiates its loops for every column type, so unrolling them is expensive.
    *" opt-level=2 "*) exec "$@" -C llvm-args='-inline-threshold=50 -inlinehint-threshold=200 -unroll-runtime=false -force-vector-interleave=1' ;;
    *) exec "$@" ;;
esac

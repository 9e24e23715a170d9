#!/bin/sh
# Adjusts compilation in ways that a Cargo profile cannot express (see .cargo/config.toml).
# Keep LLVM's default passes. A custom pass list with LLVM's fast instruction selection miscompiles safe code.

# Record which checkout compiles into the cache, for scripts/reuse-build.sh. Cargo runs the compiler in the workspace's root.
case "${CARGO_PKG_NAME:-}:${TRICORD_CACHE:-}" in
    tricord*:?*) grep -qsxF "$(pwd -P)" "$TRICORD_CACHE/last-checkout" || pwd -P >"$TRICORD_CACHE/last-checkout" ;;
esac

# The compiler allocates with jemalloc. With transparent huge pages, it needs about 8% less CPU time and 10% more memory.
[ ! -d /sys/kernel/mm/transparent_hugepage ] || export MALLOC_CONF=thp:always,metadata_thp:always

# An unoptimized position-independent executable spends most of its startup on a million relocations, and the tests start thousands
# of processes. The server keeps address space layout randomization.
case " $* " in
    *" --test "*"/debug/deps "*) [ "$(uname)" != Linux ] || set -- "$@" -C relocation-model=static ;;
esac

# With full RELRO, calls between crates are indirect, and each one loads its target from a table of 2 MiB. Direct calls save about 3% of
# the CPU time of ingestion. Only the final link decides the protection of the executable, which keeps full RELRO.
case " $* " in
    *" --crate-type lib "*) set -- "$@" -C relro-level=partial ;;
esac

case " $* " in
    # The cluster simulation computes for much longer than it takes to optimize it.
    *" --crate-name simulation "*) exec "$@" -C opt-level=2 -C codegen-units=1 -C llvm-args=-inline-threshold=50 ;;
    # A profile applies to a package's library and its unit tests alike, so the tests would optimize the same code a second time.
    *" opt-level="*" --test "*)
        case "$CARGO_CRATE_NAME $*" in
            # With the repetitions of `make soak`, these tests compute for longer than it takes to optimize them.
            "tricord_storage "*"/release/deps "*) exec "$@" -C opt-level=1 -C llvm-args=-inline-threshold=25 ;;
            # Level 0 would enable debug assertions. They slow down storage's tests, and the integration tests infer the binary's
            # profile from them.
            "tricord_storage "* | "integration "*) exec "$@" -C opt-level=0 -C codegen-units=8 -C debug-assertions=off ;;
            *) exec "$@" -C opt-level=0 -C codegen-units=8 ;;
        esac
        ;;
    # LLVM's default threshold of 225 copies large functions into their callers, which takes about a sixth of the compile time. Functions
    # that are small, are marked #[inline] or have a single caller are still inlined. Level 1 has the higher threshold, because
    # rustc does not simplify its functions first.
    *" opt-level=1 "*) exec "$@" -C llvm-args=-inline-threshold=75 ;;
    *" opt-level=2 "*) exec "$@" -C llvm-args=-inline-threshold=50 ;;
    # The optimized crates of the dev profile. Cargo.toml gives them level 3 only because the dist profile inherits it.
    *" opt-level=3 "*" overflow-checks=on "*) exec "$@" -C opt-level=2 -C llvm-args=-inline-threshold=50 ;;
    *) exec "$@" ;;
esac

#!/bin/sh
# Adds the compiler flags that a Cargo profile cannot express (see .cargo/config.toml). Optimization levels are set only in Cargo.toml.
# Keep LLVM's default passes. A custom pass list with LLVM's fast instruction selection miscompiles safe code.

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

# LLVM's default threshold of 225 copies large functions into their callers, which takes about a sixth of the compile time. Functions
# that are small, are marked #[inline] or have a single caller are still inlined.
case " $* " in
    *" opt-level=2 "*) set -- "$@" -C llvm-args=-inline-threshold=50 ;;
esac

exec "$@"

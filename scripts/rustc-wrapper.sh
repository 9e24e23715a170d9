#!/bin/sh
# Compiles test harnesses with little or no optimization (see .cargo/config.toml).
#
# A Cargo profile cannot do this: it applies to a package's library and its tests alike, so a second profile would compile every
# library once more. With this wrapper, tests link the optimized libraries and run the optimized binary of `make build`.
case " $* " in
    *" --test "*) ;;
    *) exec "$@" ;;
esac
case "$CARGO_CRATE_NAME" in
    # These tests compute for longer than it takes to optimize them.
    tricord_storage | simulation) level=1 ;;
    *) level=0 ;;
esac
exec "$@" -C opt-level="$level" -C debug-assertions=off

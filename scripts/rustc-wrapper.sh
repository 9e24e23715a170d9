#!/bin/sh
# Shortens compilation in two ways that a Cargo profile cannot express (see .cargo/config.toml).
case " $* " in
    *" --test "*)
        # A profile applies to a package's library and its tests alike, so a second profile for tests would compile every library
        # again. Here only the test harness gets less optimization; it links the libraries and runs the binary of `make build`.
        case "$CARGO_CRATE_NAME" in
            # These tests compute for longer than it takes to optimize them.
            tricord_storage | simulation | integration) level=1 ;;
            *) level=0 ;;
        esac
        exec "$@" -C opt-level="$level" -C debug-assertions=off -C lto=off
        ;;
    # A profile cannot set `lto` per package. Crates that are off the hot paths skip the second optimization pass (local ThinLTO).
    *" opt-level=1 "*) exec "$@" -C lto=off ;;
    *) exec "$@" ;;
esac

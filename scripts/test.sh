#!/usr/bin/env bash
# Runs Rust tests of the workspace. Arguments are passed to cargo-nextest, except for these at the start:
#
#   --cargo               passes the other arguments to `cargo test` instead
#   --record DIRECTORY    compiles the tests that the other arguments select, and writes their metadata to the directory
#   --recorded DIRECTORY  runs the tests that were recorded there, without waiting for Cargo's lock on the target directory
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh
export TRICORD_VENV="$TRICORD_CACHE/venv"
PATH="$TRICORD_VENV/bin:$PATH"

packages=(--locked --workspace --exclude tricord-bench)
[ "$BUILD_PROFILE" = dev ] || packages+=(--release)
case "${1:-}" in
    --cargo) exec cargo test "${packages[@]}" "${@:2}" ;;
    --record)
        cargo metadata --locked --no-deps --format-version 1 >"$2/cargo.json"
        cargo nextest list "${packages[@]}" --list-type binaries-only --message-format json "${@:3}" >"$2/binaries.json"
        ;;
    --recorded) exec cargo nextest run --cargo-metadata "$2/cargo.json" --binaries-metadata "$2/binaries.json" "${@:3}" ;;
    *) exec cargo nextest run "${packages[@]}" "$@" ;;
esac

#!/usr/bin/env bash
# Runs Rust tests of the workspace. Arguments are passed to cargo-nextest. With --cargo as the first argument, the others go to
# `cargo test`.
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/environment.sh
export TRICORD_VENV="$TRICORD_CACHE/venv"
export PROPTEST_CASES=${PROPTEST_CASES:-64}
PATH="$TRICORD_VENV/bin:$PATH"

packages=(--release --locked --workspace --exclude tricord-bench)
case "${1:-}" in
    --cargo) exec cargo test "${packages[@]}" "${@:2}" ;;
    *) exec cargo nextest run "${packages[@]}" "$@" ;;
esac

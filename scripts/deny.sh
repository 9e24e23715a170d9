#!/bin/sh
# Checks all dependencies by deny.toml: licences, sources and bans, and known weaknesses where their list can be had.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

scripts/install-deps.sh lint
PATH="$PATH:$TRICORD_CACHE/lint/bin"
if ! command -v cargo-deny >/dev/null 2>&1; then
    echo "tricord: NOT CHECKED: licences, sources and weaknesses of dependencies. For that: cargo install --locked cargo-deny" >&2
    exit 0
fi
cargo deny --locked check bans licenses sources
if timeout 60 cargo deny --locked fetch db >/dev/null 2>&1; then
    cargo deny --locked check advisories
else
    echo "tricord: NOT CHECKED: known weaknesses of dependencies, as github.com/RustSec/advisory-db cannot be reached" >&2
fi

#!/usr/bin/env bash
# Prints the nextest filter for the end-to-end tests that run with THREE_HOSTS=1: `all` that can, or only the `sample`.
set -euo pipefail
cd "$(dirname "$0")/../integration/three_hosts"

# Prints a filter that matches the tests and modules in a file.
match_listed() {
    sed -E -e '/^(#|$)/d' -e 's/^.*[^:]$/&$/' "$1" | paste -sd '|' | sed 's,.*,test(/^(&)/),'
}

eligible="binary_id(tricord::integration) & not $(match_listed excluded.txt)"
case "${1:-}" in
    all) echo "$eligible" ;;
    sample) echo "$eligible & $(match_listed sample.txt)" ;;
    *) echo "usage: scripts/test-hosts-filter.sh all|sample" >&2 && exit 2 ;;
esac

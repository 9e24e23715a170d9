#!/bin/sh
# Lets a fresh clone reuse the workspace's compiled crates, if the checkout that compiled them has exactly the same files. Cargo compares
# modification times, so it would otherwise compile all of them again.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

# scripts/rustc-wrapper.sh replaces this file when another checkout starts to compile. Older artifacts may come from any sources.
marker="$TRICORD_CACHE/last-checkout"
previous=$(cat "$marker" 2>/dev/null) || exit 0

# Prints the hash of a checkout's tree, or fails if it has uncommitted changes.
clean_tree() { [ -z "$(git -C "$1" status --porcelain)" ] && git -C "$1" rev-parse 'HEAD^{tree}'; } 2>/dev/null

tree=$(clean_tree .) || exit 0
[ "$previous" != "$(pwd -P)" ] && [ "$(clean_tree "$previous")" = "$tree" ] || exit 0

say "reusing the build of $previous, which has the same files"
git ls-tree -r -t --name-only HEAD | while read -r path; do
    # shellcheck disable=SC3013
    if [ "$previous/$path" -nt "$marker" ]; then
        touch -c -r "$previous/$path" "$path"
    else
        # Cargo records the start of the first compilation just before the wrapper writes the marker.
        touch -c -r "$marker" -d '-1 second' "$path"
    fi
done

# These files embed the path of the checkout.
git grep -l 'env!("CARGO_MANIFEST_DIR")' -- '*.rs' | xargs touch

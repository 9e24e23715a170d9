#!/usr/bin/env bash
# Runs the tests of the workspace in one pass, including the ignored tests whose prerequisites this machine has. Arguments are passed
# to cargo-nextest. With --cargo as the first argument, the others go to `cargo test`. `make test` installs the prerequisites.
set -euo pipefail
cd "$(dirname "$0")/.."
: "${TRICORD_CACHE:=${XDG_CACHE_HOME:-$HOME/.cache}/tricord}"
export TRICORD_CACHE TRICORD_VENV="$TRICORD_CACHE/venv"
PATH="$TRICORD_VENV/bin:$TRICORD_CACHE/node/bin:$PATH:$TRICORD_CACHE/nextest/bin"

packages=(--release --locked --workspace --exclude tricord-bench)
if [ "${1:-}" = --cargo ]; then exec cargo test "${packages[@]}" "${@:2}"; fi

# Parts of the names of the ignored tests that can run here.
runnable=()
if unshare -n ip netns list >/dev/null 2>&1; then runnable+=(in_its_own_network); fi
if [ -w /sys/fs/cgroup/blkio/cgroup.procs ]; then runnable+=(a_slow_disk); fi
if [ -d ../shared/logql ]; then runnable+=(recorded_loki_responses recorded_tempo_responses); fi
if [ -n "${PROMTOOL_DIR:-}" ]; then runnable+=(promtools_own_files); fi
if [ -x "$TRICORD_CACHE/s3/bin/minio" ]; then
    runnable+=(object_storage)
else
    echo "object storage is not tested: MinIO is not installed" >&2
fi

ignored=$(cargo nextest list "${packages[@]}" --run-ignored only --message-format oneline)
skipped="none()"
while read -r binary name; do
    for part in "${runnable[@]}"; do
        [[ $binary == tricord::integration && $name == *"$part"* ]] && continue 2
    done
    skipped+=" | (binary_id(=$binary) & test(=$name))"
done <<<"$ignored"

exec cargo nextest run "${packages[@]}" --run-ignored all --filterset "not ($skipped)" "$@"

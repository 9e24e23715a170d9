# shellcheck shell=sh
# The variables and functions that the build and test scripts share. Source this file from the root of the checkout.

: "${TRICORD_CACHE:=${XDG_CACHE_HOME:-$HOME/.cache}/tricord}"
: "${CARGO_TARGET_DIR:=$TRICORD_CACHE/target}"
export TRICORD_CACHE CARGO_TARGET_DIR
PATH="$TRICORD_CACHE/node/bin:$PATH:$HOME/.cargo/bin:$TRICORD_CACHE/nextest/bin:/usr/sbin"

# RELEASE=1 selects the optimized build instead of the development build.
# shellcheck disable=SC2034
if [ "${RELEASE:-}" = 1 ]; then
    BUILD_PROFILE=release
    BUILT_BINARY="$CARGO_TARGET_DIR/release/tricord"
else
    BUILD_PROFILE=dev
    BUILT_BINARY="$CARGO_TARGET_DIR/debug/tricord"
fi

# The installed client for conda-forge, if there is one.
CONDA=$(command -v micromamba || command -v mamba || command -v conda || true)

# The peak memory of the largest compiler processes.
MEMORY_PER_JOB_MIB=2400

say() { echo "tricord: $*" >&2; }

fail() {
    say "$*"
    exit 1
}

workspace_version() { sed -n '/^\[workspace.package\]/,/^\[/ s/^version = "\(.*\)"/\1/p' Cargo.toml; }

# conda_create DIRECTORY PACKAGE...: installs packages from conda-forge.
conda_create() { "$CONDA" create --quiet --yes --override-channels --channel conda-forge --prefix "$@" >&2; }

can_use_packaged_rocksdb() { [ -n "$CONDA" ] && [ -z "${ROCKSDB_FROM_SOURCE:-}" ]; }

# Prints the lowest of the machine's memory, its available memory and the container's limit.
usable_memory_mib() {
    {
        echo $(($(getconf _PHYS_PAGES) * $(getconf PAGESIZE) / 1048576))
        awk '/^MemAvailable:/ { print int($2 / 1024) }' /proc/meminfo || true
        cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes | awk '/^[0-9]/ { printf "%.0f\n", $1 / 1048576 }'
    } 2>/dev/null | sort -n | head -n 1
}

# Prints the number of concurrent compiler processes: CARGO_BUILD_JOBS, or as many as the cores and the memory allow.
build_jobs() {
    cores=$(nproc 2>/dev/null || getconf _NPROCESSORS_ONLN)
    fitting=$(($(usable_memory_mib) / MEMORY_PER_JOB_MIB))
    jobs=$((cores < fitting ? cores : fitting))
    echo "${CARGO_BUILD_JOBS:-$((jobs > 1 ? jobs : 1))}"
}

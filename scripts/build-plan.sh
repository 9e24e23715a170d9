#!/bin/sh
# Before the first build, prints what will be installed and how long it will take. The argument lists the missing system packages.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

# CPU-seconds, as described in docs/internals/build.md. The optimized build is an estimate, and RocksDB was compiled on faster cores.
DEV_SECONDS=2030
RELEASE_SECONDS=6500
ROCKSDB_SECONDS=350
ROCKSDB_CRATE_SECONDS=1800
# More jobs do not shorten the longest chain of crates.
MIN_MINUTES=6

[ ! -e "$BUILT_BINARY" ] || exit 0

seconds=$DEV_SECONDS
[ "$BUILD_PROFILE" = dev ] || seconds=$RELEASE_SECONDS

library=${ROCKSDB_LIB_DIR:-$(scripts/rocksdb.sh dir)}
if [ -z "$library" ]; then
    rocksdb="compile RocksDB"
    seconds=$((seconds + ROCKSDB_CRATE_SECONDS))
elif [ -d "$library" ]; then
    rocksdb="link the RocksDB library in $library"
elif can_use_packaged_rocksdb; then
    rocksdb="download RocksDB from conda-forge"
else
    rocksdb="compile RocksDB"
    seconds=$((seconds + ROCKSDB_SECONDS))
fi

jobs=$(build_jobs)
minutes=$((seconds / jobs / 60 + 1))

say "the first build takes about $((minutes > MIN_MINUTES ? minutes : MIN_MINUTES)) minutes (parallel jobs: $jobs). It will:"
{
    [ -z "$1" ] || echo "  - install these system packages, which needs root or sudo:$1"
    echo "  - download Rust crates and the web UI's npm packages"
    echo "  - $rocksdb"
    echo "  - write about 4 GB to $TRICORD_CACHE"
} >&2

#!/bin/sh
# Provides RocksDB as a static library that Cargo only has to link. It uses conda-forge's package of the version in Cargo.lock if
# micromamba, mamba or conda is installed, and otherwise compiles the sources. ROCKSDB_FROM_SOURCE=1 always compiles them.
#
# Compiled one by one, as librocksdb-sys does it, the sources spend four fifths of their time on reading the same headers again; here
# they are included by a few files. The flags are those of the crate (its build.rs).
#
#   scripts/rocksdb.sh dir     prints the library's folder, or nothing if the crate compiles RocksDB or ROCKSDB_LIB_DIR is set
#   scripts/rocksdb.sh build   builds the library unless it is there
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

# The approximate size of the sources in one compilation unit, which determines the compiler's peak memory.
UNIT_BYTES=1000000
version=$(awk '/^name = "librocksdb-sys"$/ { getline; gsub(/"/, "", $3); print $3 }' Cargo.lock)

# What the crate's build.rs gives the compiler; those for the processor follow from .cargo/config.toml.
flags() {
    case "$(uname -s)-$(uname -m)" in
        Linux-x86_64) machine="-march=x86-64-v2 -msse2 -msse4.1 -msse4.2 -mpclmul" ;;
        Linux-aarch64) machine="" ;;
        *) return 1 ;;
    esac
    echo "-std=c++20 -fPIC -ffunction-sections -fdata-sections -w -include cstdint $machine" \
        "-DNDEBUG=1 -DLZ4=1 -DZSTD=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX" \
        "-DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT" \
        "-DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT ${CXXFLAGS:-}"
}

folder() {
    [ -z "${ROCKSDB_COMPILE:-}${ROCKSDB_LIB_DIR:-}" ] || return 0
    # Whoever gives rustc flags of their own, or another target, wants them for RocksDB too: the crate passes them on.
    [ -z "${RUSTFLAGS:-}${CARGO_ENCODED_RUSTFLAGS:-}${CARGO_BUILD_TARGET:-}" ] || return 0
    flags=$(flags) || return 0
    versions=$(grep -A 1 -E '^name = "(librocksdb|lz4|zstd)-sys"$' Cargo.lock)
    key=$(echo "$versions ${CXX:-c++} $flags ${ROCKSDB_FROM_SOURCE:-}" | cat - scripts/rocksdb-sources.txt | cksum | cut -d ' ' -f 1)
    echo "$TRICORD_CACHE/rocksdb/$version-$key"
}

# Where cargo keeps the sources of a crate.
crate() {
    found=$(printf '%s' "$metadata" | grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"]*/Cargo.toml\"" | head -n 1 | cut -d '"' -f 4)
    [ -n "$found" ] || fail "cargo does not say where $1 is (ROCKSDB_COMPILE=1 builds without it)"
    dirname "$found"
}

# Compiles each file in the work directory whose name is LEVEL-NAME.cc at that optimization level.
compile_units() {
    # shellcheck disable=SC2046
    set -- $(flags) -I"$rocksdb/rocksdb/include" -I"$rocksdb/rocksdb" -I"$rocksdb" -I"$lz4/liblz4/lib" -I"$zstd/zstd/lib"
    (cd "$work" && for unit in *.cc; do echo "-${unit%%-*} $unit"; done | xargs -P "$(build_jobs)" -n 2 "${CXX:-c++}" "$@" -c)
}

# Creates the library from conda-forge's packages. Everything is linked statically, so the binary does not depend on the cache.
from_package() {
    packages="$work/packages"
    conda_create "$packages" --no-deps "rocksdb=${version#*+}=*_default" zlib zstd lz4-c \
        "libstdcxx-devel_linux-$(uname -m | sed s/x86_//)" || return

    # The package needs a static Snappy, and its portable build computes checksums without the processor's CRC32C instructions.
    printf '#include "snappy/%s.cc"\n' snappy snappy-sinksource >"$work/O0-snappy.cc"
    # The package calls an overload that the crate's version of Snappy lacks.
    echo 'namespace snappy { size_t Compress(Source* from, Sink* to) { return Compress(from, to, {}); } }' >>"$work/O0-snappy.cc"
    echo '#include "util/crc32c.cc"' >"$work/O2-crc32c.cc"
    compile_units || return
    (
        cd "$work" &&
            printf '%s\n' 'create lib/librocksdb.a' 'addlib packages/lib/librocksdb.a' 'addlib packages/lib/libz.a' \
                'delete crc32c.cc.o' 'addmod O2-crc32c.o' 'addmod O0-snappy.o' save | ar -M
    ) || return

    # The package may need a newer C++ library than the system has. The linker finds this copy first.
    cp "$packages"/lib/gcc/*/*/libstdc++.a "$work/lib/" || return

    # Check that the result works with this system's toolchain. Cargo would only notice at the end of the build.
    echo 'int main() { rocksdb_options_destroy(rocksdb_options_create()); }' |
        cc -x c -include "$rocksdb/rocksdb/include/rocksdb/c.h" - -x none -o "$work/probe" -L"$work/lib" -lrocksdb -lstdc++ -lm -pthread -ldl \
            "$packages/lib/libzstd.so" "$packages/lib/liblz4.so" -Wl,-rpath,"$packages/lib" && "$work/probe"
}

# Creates the library from the sources that scripts/rocksdb-sources.txt selects.
from_source() {
    say "compiling RocksDB ${version#*+}"
    rm -f "$work"/*.cc "$work"/*.o "$work"/lib/*

    # Neighbors in the crate's list include the same headers.
    (cd "$rocksdb/rocksdb" && grep -v '^util/build_version.cc$' ../rocksdb_lib_sources.txt | xargs wc -c) |
        awk -v unit_bytes="$UNIT_BYTES" -v work="$work" '
            NR == FNR { if (/^[^#]/) { levels[++rules] = $1; patterns[rules] = $2 }; next }
            $2 ~ /\.cc$/ {
                for (rule = 1; $2 !~ patterns[rule]; rule++);
                level = levels[rule]
                if (level == "omit") next
                print "#include \"" $2 "\"" >(work "/" level "-unit" int(bytes[level] / unit_bytes) ".cc")
                bytes[level] += $1
            }
        ' scripts/rocksdb-sources.txt -
    cp "$rocksdb/build_version.cc" "$work/O1-version.cc"

    compile_units || fail "cannot compile RocksDB; ROCKSDB_COMPILE=1 lets Cargo do it, which takes longer"

    # The linker keeps the first copy of an inline function, so the most optimized units come first.
    ld -r -o "$work/rocksdb.o" "$work"/O2-*.o "$work"/O1-*.o "$work"/O0-*.o
    ar crs "$work/lib/librocksdb.a" "$work/rocksdb.o"
}

build() {
    target=$(folder)
    [ -n "$target" ] && [ ! -e "$target/librocksdb.a" ] || return 0
    metadata=$(cargo metadata --quiet --locked --format-version 1)
    rocksdb=$(crate librocksdb-sys)
    lz4=$(crate lz4-sys)
    zstd=$(crate zstd-sys)

    mkdir -p "$TRICORD_CACHE/rocksdb"
    work=$(mktemp -d "$TRICORD_CACHE/rocksdb/building.XXXXXX")
    trap 'rm -rf "$work"' EXIT
    trap 'exit 1' HUP INT TERM

    mkdir "$work/lib"
    { can_use_packaged_rocksdb && from_package; } || from_source
    rm -rf "$target"
    mv "$work/lib" "$target"
}

case "${1:-}" in
    dir) folder ;;
    build) build ;;
    *) fail "usage: scripts/rocksdb.sh dir|build" ;;
esac

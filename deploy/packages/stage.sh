#!/bin/sh
# stage.sh BINARY DIRECTORY: writes the files that the packages and the container image share: the stripped binary, man pages, shell
# completions, third-party notices and the SBOM.
set -eu
binary=$(realpath "$1")
mkdir -p "$2"
directory=$(realpath "$2")
cd "$(dirname "$0")/../.."
. scripts/environment.sh

if [ "${ALLOW_DEV_BUILD:-}" != 1 ] && "$binary" --version 2>&1 | grep -q "development build"; then
    fail "$binary is a development build; run make package"
fi

strip -o "$directory/tricord" "$binary"
"$binary" generate "$directory"
[ -s "$directory/third-party-notices.txt" ] || fail "$binary was built without the web UI; install Node.js 18 or newer and run make package"
python3 -B -m deploy.packages.third_party "$binary" "$directory"

#!/bin/sh
# check-version.sh [TAG]: checks that the files which repeat the version, and the Git tag of a release, agree with Cargo.toml.
set -eu
cd "$(dirname "$0")/.."
. scripts/environment.sh

version=$(workspace_version)
[ "${1:-v$version}" = "v$version" ] || fail "the tag is $1, but the version in Cargo.toml requires v$version"
grep -qE "^## $version( |\$)" CHANGELOG.md || fail "CHANGELOG.md has no section \"## $version\""

# Prints the chart's versions and the image tags, each with its location.
repeated_versions() {
    grep -HnE '^(version|appVersion): ' deploy/helm/tricord/Chart.yaml
    grep -rnoE '(newTag: |tricord:)[0-9]+\.[0-9]+\.[0-9]+[-a-z0-9.]*' README.md docs deploy/kubernetes
}

outdated=$(repeated_versions | awk -F '[: ]' -v version="$version" '$NF != version')
[ -z "$outdated" ] || fail "these lines differ from version $version in Cargo.toml:
$outdated"

#!/usr/bin/env bash
# Makes a Debian package and a tarball of the release binary that TRICORD names, and their checksums, in DIST (dist/). The
# same commit and binary give the same bytes.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${TRICORD:?names the release binary; make package sets it}"
: "${DIST:=dist}"
: "${VERSION:=$(sed -n '/^\[workspace.package\]/,/^\[/ s/^version = "\(.*\)"/\1/p' Cargo.toml)}"
# Debian's tools read these two as well.
: "${SOURCE_DATE_EPOCH:=$(git log -1 --format=%ct 2>/dev/null || stat --format %Y Cargo.toml)}"
: "${DEBEMAIL:=tricord@tricord.invalid}"
export SOURCE_DATE_EPOCH
here=deploy/packages
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# Both hold the same files.
parts=$work/parts
mkdir -p "$parts"
strip -o "$parts/tricord" "$TRICORD"
"$TRICORD" generate "$parts"
[ -s "$parts/third-party-notices.txt" ] ||
  { echo "$TRICORD was built without the web UI; install Node.js 18 or newer and run make package" >&2; exit 1; }
cp "$here/tricord.yaml" "$here/tricord.service" "$parts/"
mkdir -p "$parts/monitoring/dashboards"
cp deploy/monitoring/alerts.yaml "$parts/monitoring/"
cp deploy/monitoring/dashboards/*.json "$parts/monitoring/dashboards/"

deb() {
  local source=$work/source
  cp -r "$parts" "$source"
  cp -r "$here/debian" "$source/"
  mv "$source/tricord.service" "$source/debian/"
  install -D --mode 644 "$here/tricord.default" "$source/default/tricord"
  local maintainer="${DEBFULLNAME:-Tricord} <$DEBEMAIL>"
  sed -i "s/@MAINTAINER@/$maintainer/" "$source/debian/control"
  cat > "$source/debian/changelog" <<END
tricord ($VERSION) unstable; urgency=medium

  * Version $VERSION.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
END
  (cd "$source" && DEB_BUILD_OPTIONS=noautodbgsym dpkg-buildpackage --build=binary --no-sign) > "$work/log" 2>&1 ||
    { cat "$work/log" >&2; return 1; }
  cp "$work"/tricord_*.deb "$DIST/"
}

tarball() {
  local name
  name=tricord-$VERSION-linux-$(uname -m)
  cp -r "$parts" "$work/$name"
  cp -r LICENSE README.md CHANGELOG.md SECURITY.md ARCHITECTURE.md CONTRIBUTING.md docs "$work/$name/"
  # The manual links to these.
  mkdir "$work/$name/deploy"
  mv "$work/$name/monitoring" "$work/$name/deploy/"
  cp deploy/monitoring/{alertmanager,patrol}.yaml "$work/$name/deploy/monitoring/"
  cp -r deploy/grafana "$work/$name/deploy/"
  # What no package manager has installed belongs there.
  sed -i 's,/usr/bin/,/usr/local/bin/,' "$work/$name/tricord.service"
  tar --create --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$name" |
    gzip --no-name > "$DIST/$name.tar.gz"
}

rm -rf "$DIST"
mkdir -p "$DIST"
deb
tarball
(cd "$DIST" && sha256sum -- * > "$work/SHA256SUMS" && cp "$work/SHA256SUMS" . && ls -sh1 -- *)

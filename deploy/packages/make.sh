#!/usr/bin/env bash
# Makes a Debian package and a tarball of the binary that TRICORD names, its SBOM and third-party notices, the Helm chart, and their
# checksums, in DIST (dist/). The same commit and binary give the same bytes.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${TRICORD:?names the binary; make package sets it}"
: "${DIST:=dist}"
read -r _ binary_version commit < <("$TRICORD" --version | tr -d '()')
: "${VERSION:=$binary_version}"
# Debian's tools read these two as well.
: "${SOURCE_DATE_EPOCH:=$(git log -1 --format=%ct 2>/dev/null || stat --format %Y Cargo.toml)}"
: "${DEBEMAIL:=tricord@tricord.invalid}"
export SOURCE_DATE_EPOCH
here=deploy/packages
name=tricord-$VERSION-linux-$(uname -m)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
umask 022

# Both hold the same files.
parts=$work/parts
"$here/stage.sh" "$TRICORD" "$parts"
cp "$here/tricord.yaml" "$here/tricord.service" "$parts/"
mkdir -p "$parts/monitoring/dashboards"
cp deploy/monitoring/alerts.yaml "$parts/monitoring/"
cp deploy/monitoring/dashboards/*.json "$parts/monitoring/dashboards/"

# archive NAME FILE: writes a reproducible archive of $work/NAME.
archive() {
  tar --create --directory "$work" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$1" |
    gzip --no-name > "$2"
}

deb() {
  local source=$work/source
  cp -R "$parts" "$source"
  cp -R "$here/debian" "$source/"
  mv "$source/tricord.service" "$source/debian/"
  install -D --mode 644 "$here/tricord.default" "$source/default/tricord"
  local maintainer="${DEBFULLNAME:-Tricord} <$DEBEMAIL>"
  sed -i "s/@MAINTAINER@/$maintainer/" "$source/debian/control"
  # The notices continue the last field of the copyright file.
  sed -e 's/[[:space:]]*$//' -e 's/^$/./' -e 's/^/ /' "$parts/third-party-notices.txt" >> "$source/debian/copyright"
  # Lintian recognizes zlib by a version string that the linker removes from some builds, and warns about an override without a match.
  grep --quiet --extended-regexp '(in|de)flate [0-9.]+ Copyright' "$TRICORD" || sed -i '/zlib/d' "$source/debian/lintian-overrides"
  cat > "$source/debian/changelog" <<END
tricord ($VERSION) unstable; urgency=medium

  * Version $VERSION, commit $commit.

 -- $maintainer  $(date --utc --rfc-email --date "@$SOURCE_DATE_EPOCH")
END
  (cd "$source" && DEB_BUILD_OPTIONS=noautodbgsym dpkg-buildpackage --build=binary --no-sign) > "$work/log" 2>&1 ||
    { cat "$work/log" >&2; return 1; }
  cp "$work"/tricord_*.deb "$DIST/"
}

tarball() {
  cp -R "$parts" "$work/$name"
  cp -R LICENSE README.md CHANGELOG.md SECURITY.md ARCHITECTURE.md CONTRIBUTING.md docs "$work/$name/"
  # The manual links to these.
  mkdir "$work/$name/deploy"
  mv "$work/$name/monitoring" "$work/$name/deploy/"
  cp deploy/monitoring/{alertmanager,patrol}.yaml "$work/$name/deploy/monitoring/"
  cp -R deploy/grafana "$work/$name/deploy/"
  # What no package manager has installed belongs there.
  sed -i 's,/usr/bin/,/usr/local/bin/,' "$work/$name/tricord.service"
  archive "$name" "$DIST/$name.tar.gz"
}

# A file in the repository cannot name its own commit, so only the packaged chart has the annotation.
chart() {
  cp -R --no-preserve=mode deploy/helm/tricord "$work/"
  printf 'annotations:\n  org.opencontainers.image.revision: "%s"\n' "$commit" >> "$work/tricord/Chart.yaml"
  archive tricord "$DIST/tricord-chart-$VERSION.tgz"
}

rm -rf "$DIST"
mkdir -p "$DIST"
deb
tarball
chart
cp "$parts/sbom.cdx.json" "$DIST/$name.cdx.json"
cp "$parts/third-party-notices.txt" "$DIST/$name.notices.txt"
(cd "$DIST" && sha256sum -- * > "$work/SHA256SUMS" && cp "$work/SHA256SUMS" . && ls -sh1 -- *)

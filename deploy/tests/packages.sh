#!/usr/bin/env bash
# Installs the packages of a binary (TRICORD) as users do, in a bare Debian tree, and stores and queries a metric
# there: with the Debian package, after its upgrade, and with the tarball once the package is gone.
set -euo pipefail
cd "$(dirname "$0")/../.."
: "${TRICORD_CACHE:=${XDG_CACHE_HOME:-$HOME/.cache}/tricord}"
: "${TRICORD:=${CARGO_TARGET_DIR:-$TRICORD_CACHE/target}/debug/tricord}"
export TRICORD
. deploy/tests/tree.sh

say() { echo "packages: $*"; }
fail() {
  say "$*" >&2
  [ -z "$init" ] || inside journalctl --quiet --no-pager --unit tricord --lines 40 >&2 || true
  exit 1
}
# Prints what a command says only if it fails.
quietly() { "$@" > "$work/log" 2>&1 || fail "$* failed: $(cat "$work/log")"; }

is() { [ "$(inside systemctl "is-$1" tricord)" = "$2" ] || fail "$3, but systemctl is-$1 does not say $2"; }
pid() { inside systemctl show --property MainPID --value tricord; }
there() { [ -e "$tree/$1" ] || fail "/$1 is gone $2"; }
gone() { [ ! -e "$tree/$1" ] || fail "/$1 is still there $2"; }
ready() { curl_inside --output "$work/ready" http://127.0.0.1:7300/health/ready; }
has() { curl_inside 'http://127.0.0.1:7300/api/v1/query?query=packaged' | grep "\"$1\"" > "$work/log"; }
main_job() {
  within 30 ready || fail "the $1 does not get ready"
  quietly curl_inside --data-binary "packaged{from=\"$1\"} 42" http://127.0.0.1:7300/api/v1/import/prometheus
  within 10 has "$1" || fail "the $1 does not return what it was sent"
  quietly inside tricord query packaged
  curl_inside http://127.0.0.1:7300/ui/overview | grep 'assets/' > "$work/log" || fail "the $1 does not include the web UI"
}
# run_demo PACKAGE BINARY: starts the demo in the tree, which has no checkout, and waits until its traces can be queried.
run_demo() {
  quietly inside systemd-run --unit demo --collect "$2" demo --http-listen 127.0.0.1:7390
  within 120 demo_has_services || fail "the demo of the $1 has no data: $(inside journalctl --quiet --no-pager --unit demo)"
  # A graceful stop is not under test, and can take longer.
  quietly inside systemctl kill --signal KILL demo
  within 30 demo_is_gone || fail "the demo of the $1 does not stop"
}
demo_has_services() { curl_inside http://127.0.0.1:7390/jaeger/api/services | grep '"checkout"' > "$work/log"; }
demo_is_gone() { [ "$(inside systemctl show --property LoadState --value demo)" = not-found ]; }

missing=$(what_is_missing)
if [ -n "$missing" ]; then
  echo "SKIPPED: installing the packages, because $missing" >&2
  exit 0
fi

# These packages are not distributed, so they may contain the development build.
case "$TRICORD" in
  */debug/tricord) ! deploy/packages/stage.sh "$TRICORD" "$work/refused" 2> /dev/null || fail "packaging accepted the development build" ;;
esac
export ALLOW_DEV_BUILD=1

# The usual compression takes half a minute.
DPKG_DEB_COMPRESSOR_TYPE=gzip DPKG_DEB_COMPRESSOR_LEVEL=1 DIST=$work/dist quietly deploy/packages/make.sh
quietly lintian --allow-root --fail-on error,warning "$work"/dist/*.deb
quietly env --chdir "$work/dist" sha256sum --check --strict SHA256SUMS
quietly "$TRICORD_CACHE/venv/bin/python" deploy/tests/package_contents.py "$TRICORD" "$work/dist"
unpack_tree
mkdir "$tree/opt/new"
cp "$work"/dist/*.deb "$tree/opt/new/tricord.deb"
tar --extract --file "$work"/dist/*.tar.gz --directory "$tree/opt/new" --strip-components 1 --no-same-owner
# An upgrade: the same files under a newer version.
dpkg-deb --raw-extract "$tree/opt/new/tricord.deb" "$work/newer"
sed -i 's/^Version: .*/&+newer/' "$work/newer/DEBIAN/control"
quietly dpkg-deb --root-owner-group -Znone --build "$work/newer" "$tree/opt/new/newer.deb"

quietly in_tree apt-get update
quietly in_tree apt-get install --yes /opt/new/tricord.deb
quietly in_tree tricord --version
say "apt finds all that the package needs"

quietly in_tree apt-get install --yes systemd-sysv
boot
is enabled disabled "nobody has enabled the service"
is active inactive "nobody has started the service"
quietly inside systemd-analyze verify --man=no tricord.service
quietly inside systemd-analyze security --threshold=15 tricord.service
# Every line of the sample settings is one that Tricord takes.
sed -E 's/^#([a-z_]+:)/\1/' "$tree/etc/tricord/tricord.yaml" > "$tree/opt/new/all.yaml"
quietly inside tricord config --config /opt/new/all.yaml
quietly inside test -s /usr/share/tricord/monitoring/alerts.yaml -a -s /usr/share/tricord/monitoring/dashboards/cluster.json
quietly inside cmp /usr/share/doc/tricord/third-party-notices.txt /opt/new/third-party-notices.txt
quietly inside cmp /usr/share/doc/tricord/sbom.cdx.json /opt/new/sbom.cdx.json
quietly inside grep --quiet '^ RocksDB ' /usr/share/doc/tricord/copyright
run_demo package /usr/bin/tricord
run_demo tarball /opt/new/tricord
say "the package and the tarball run the demo"

quietly inside systemctl enable --now tricord
main_job package
before=$(pid)
[ "$(inside stat --format %U "/proc/$before")" = tricord ] || fail "the service runs as another user"
quietly inside apt-get install --yes /opt/new/newer.deb
is active active "the service ran before the upgrade"
[ "$(pid)" != "$before" ] || fail "an upgrade does not restart the service"
within 30 ready || fail "the service does not get ready after an upgrade"
has package || fail "an upgrade loses data"
quietly inside systemctl stop tricord
[ "$(inside systemctl show --property Result --value tricord)" = success ] || fail "the service does not stop well"
quietly inside apt-get install --yes --reinstall /opt/new/newer.deb
is active inactive "the service was stopped before the upgrade"
say "the service takes and returns data; an upgrade restarts it where it runs"

quietly inside systemctl start tricord
quietly inside apt-get remove --yes tricord
[ -z "$(inside find /proc -maxdepth 2 -name exe -lname '*/tricord*')" ] || fail "the service still runs after the removal"
there etc/tricord/tricord.yaml "after the removal"
quietly inside apt-get purge --yes tricord
gone etc/tricord "after the purge"
gone etc/default/tricord "after the purge"
there var/lib/tricord/store "though nobody wanted data to be removed"
quietly inside apt-get install --yes /opt/new/tricord.deb
is active inactive "nobody has started the service of the new installation"
quietly inside sh -c 'echo tricord tricord/remove_data boolean true | debconf-set-selections'
quietly inside apt-get purge --yes tricord
gone var/lib/tricord "though the answer was to remove data"
say "a removal keeps settings and data, a purge keeps data unless told otherwise"

# As docs/start/install.md says.
quietly inside sh -ec '
  cd /opt/new
  install tricord /usr/local/bin/
  install -D --mode 644 tricord.yaml /etc/tricord/tricord.yaml
  install --mode 644 tricord.service /etc/systemd/system/
  id tricord || useradd --system --home-dir /var/lib/tricord --shell /usr/sbin/nologin tricord
  systemctl daemon-reload
  systemctl enable --now tricord'
main_job tarball
say "the tarball's service does the same"

# shellcheck shell=bash
# For scripts that source it: a bare Debian tree in a temporary folder, started with a systemd and a network of its own. What
# they start ends with them, however they end, and nothing stays mounted. Needs root.

work=$(mktemp -d)
tree=$work/tree
cgroup=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)/tricord-test-$$
cgroups=("$cgroup")
machine=""
init=""

clean_up() {
  if [ -n "$machine" ]; then
    kill -KILL "$machine" 2> /dev/null || true
    wait "$machine" 2> /dev/null || true
  fi
  # The groups are empty a moment after the last process has ended.
  for group in "${cgroups[@]}"; do
    for _ in $(seq 100); do
      [ -d "$group" ] || break
      find "$group" -depth -type d -exec rmdir {} + 2> /dev/null || sleep 0.1
    done
  done
  rm -rf "$work"
}
trap clean_up EXIT
trap 'exit 1' HUP INT TERM

# Says why no tree can be started here, or nothing.
what_is_missing() {
  if [ "$(id -u)" != 0 ]; then
    echo "it needs root"
  elif ! { mkdir "$cgroup" && rmdir "$cgroup"; } 2> /dev/null; then
    echo "no cgroup can be made here"
  elif ! unshare --mount --pid --fork --net --uts --ipc --cgroup true 2> /dev/null; then
    echo "no namespaces can be made here"
  fi
}

# The minimal system of this machine's release, from the mirrors that apt uses here. Made once.
cache_tree() {
  local codename
  codename=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
  cached_tree=$TRICORD_CACHE/debian/$codename.tar
  mkdir -p "$TRICORD_CACHE/debian"
  {
    # Another run may be doing the same.
    flock 9
    if [ ! -e "$cached_tree" ]; then
      echo "making a bare tree of $codename, once"
      # shellcheck disable=SC2016
      apt-get indextargets --format 'deb $(REPO_URI) $(RELEASE) main' 'Created-By: Packages' 'Component: main' |
        grep -E " $codename(-updates|-security)? main$" > "$work/sources.list"
      mmdebstrap --quiet --variant=minbase "$codename" "$work/new.tar" "$work/sources.list"
      mv "$work/new.tar" "$cached_tree.new"
      mv "$cached_tree.new" "$cached_tree"
    fi
  } 9> "$cached_tree.lock"
}

unpack_tree() {
  cache_tree
  mkdir "$tree"
  tar --extract --file "$cached_tree" --directory "$tree"
  cp --dereference /etc/resolv.conf "$tree/etc/resolv.conf"
  echo 'APT::Install-Recommends "false";' > "$tree/etc/apt/apt.conf.d/bare"
  # Nobody needs the tree after a crash.
  echo force-unsafe-io > "$tree/etc/dpkg/dpkg.cfg.d/bare"
}

# Runs a command in the tree before it is started, with this machine's network.
in_tree() { unshare --mount --pid --fork --kill-child deploy/tests/in-tree.sh "$tree" "$@"; }

# Starts the tree's systemd, and returns once all is up.
boot() {
  mkdir "$cgroup"
  (
    echo "$BASHPID" > "$cgroup/cgroup.procs"
    exec setpriv --pdeathsig KILL unshare --mount --pid --fork --kill-child --net --uts --ipc --cgroup \
      deploy/tests/in-tree.sh "$tree" /lib/systemd/systemd --unit=multi-user.target
  ) > "$work/boot.log" 2>&1 &
  machine=$!
  within 60 is_up || { echo "the tree's systemd does not start: $(cat "$work/boot.log")" >&2; return 1; }
}
is_up() {
  init=$(tr -d ' ' < "/proc/$machine/task/$machine/children") && inside systemctl is-system-running 2> /dev/null | grep -qE 'running|degraded'
}

# Runs a command in the started tree.
inside() {
  nsenter --target "$init" --all env --ignore-environment \
    PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"
}
# This machine's curl, in the network of the started tree.
curl_inside() { nsenter --target "$init" --net curl --silent --fail --max-time 5 "$@"; }

# within SECONDS COMMAND…: waits until the command succeeds.
within() {
  local end=$((SECONDS + $1))
  shift
  until "$@"; do
    [ "$SECONDS" -lt "$end" ] || return 1
    sleep 0.1
  done
}

#!/usr/bin/env bash
# Builds the container image around a binary (TRICORD), and runs workloads.py with the given arguments on a one-node Kubernetes
# cluster. Updates go to NEXT_TRICORD, if it is set. The cluster has its own namespaces and cgroups, and ends with this script.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/environment.sh
. deploy/tests/tree.sh
: "${TRICORD:=$BUILT_BINARY}"
PATH="$TRICORD_CACHE/venv/bin:$TRICORD_CACHE/containers/bin:$TRICORD_CACHE/kube/bin:$PATH:$TRICORD_CACHE/s3/bin"

skip() {
  echo "SKIPPED: running the manifests on Kubernetes, because $*" >&2
  exit 0
}

quietly() { "$@" > "$work/log" 2>&1 || fail "$* failed: $(cat "$work/log")"; }

check_prerequisites() {
  local missing program controller
  missing=$(what_is_missing)
  [ -z "$missing" ] || skip "$missing"
  for program in buildah containerd coredns etcd ip iptables kube-apiserver kubectl kubelet minio mmdebstrap openssl runc /usr/lib/cni/bridge; do
    command -v "$program" > /dev/null || skip "$program is missing (make test-deps)"
  done
  unshare --net ip link add type bridge 2> /dev/null || skip "the kernel has no bridges"
  unshare --net ip link add type veth 2> /dev/null || skip "the kernel has no veth devices"
  unshare --net iptables --table nat --append OUTPUT --match statistic --mode random --probability 0.5 2> /dev/null ||
    skip "the kernel lacks the iptables modules of kube-proxy"
  grep --quiet --word-regexp overlay /proc/filesystems || skip "the kernel has no overlay file system"
  [ -r /dev/kmsg ] || skip "the kubelet cannot read /dev/kmsg"
  for controller in cpu cpuset memory pids; do
    grep --quiet --word-regexp "$controller" /proc/self/cgroup "${cgroup%/*}/cgroup.subtree_control" ||
      skip "the cgroup controller $controller is not enabled"
  done
}

# Creates the cluster's cgroup in each hierarchy. With cgroup v1, it is below the current one, whose limits therefore apply.
create_cgroups() {
  local controllers path parent group
  mkdir "$cgroup"
  while IFS=: read -r _ controllers path; do
    [ -n "$controllers" ] || continue
    parent=$(findmnt --noheadings --first-only --types cgroup --options "${controllers%%,*}" --output TARGET)$path
    group=$parent/${cgroup##*/}
    mkdir "$group" 2> /dev/null || skip "no cgroup can be made in $parent"
    cgroups+=("$group")
    if [ "$controllers" = cpuset ]; then
      cat "$parent/cpuset.cpus" > "$group/cpuset.cpus"
      cat "$parent/cpuset.mems" > "$group/cpuset.mems"
    fi
  done < /proc/self/cgroup

  # By default, the whole cluster would get only as much CPU time as one busy thread outside it.
  for group in "${cgroups[@]}"; do
    [ ! -e "$group/cpu.shares" ] || echo 4096 > "$group/cpu.shares"
    [ ! -e "$group/cpu.weight" ] || echo 400 > "$group/cpu.weight"
  done
}

# build_image NAME: builds the Dockerfile on stdin, with $work/context as its context, into $work/images/NAME.tar.
build_image() {
  cat > "$work/Dockerfile"
  # Buildah writes a cache to /var/lib, wherever its storage is.
  TMPDIR=$work quietly setpriv --pdeathsig KILL unshare --mount --pid --fork --kill-child --mount-proc \
    sh -ec 'mount -t tmpfs tmpfs /var/lib; exec "$@"' sh \
    buildah --root "$work/storage" --runroot "$work/run" --storage-driver overlay build --isolation chroot --pull-never \
    --cni-config-dir "$work/cni" --disable-compression --build-context "build=$work/build" --file "$work/Dockerfile" \
    --tag "docker-archive:$work/images/$1.tar:tricord:$1" "$work/context"
}

# build_tricord_image NAME BINARY: builds the final stage of deploy/Dockerfile. The Debian tree of the package tests replaces the base
# image, and the staged binary replaces the build stage.
build_tricord_image() {
  install -D --mode 644 LICENSE "$work/build/src/LICENSE"
  ALLOW_DEV_BUILD=1 quietly deploy/packages/stage.sh "$2" "$work/build/staged"
  {
    printf 'FROM scratch\nADD debian.tar /\n'
    sed '1,/^FROM debian:/d' deploy/Dockerfile
  } | build_image "$1"
}

# The sandbox image, whose process holds the namespaces of a pod.
build_pause_image() {
  echo 'int pause(void); int main(void) { return pause(); }' | cc -static -x c -o "$work/context/pause" -
  printf 'FROM scratch\nCOPY pause /\nENTRYPOINT ["/pause"]\n' | build_image pause
}

check_prerequisites
create_cgroups

mkdir "$work/build" "$work/context" "$work/images"
build_pause_image
cache_tree
ln "$cached_tree" "$work/context/debian.tar" 2> /dev/null || cp "$cached_tree" "$work/context/debian.tar"
build_tricord_image first "$TRICORD"
[ -z "${NEXT_TRICORD:-}" ] || build_tricord_image next "$NEXT_TRICORD"
rm -rf "$work/build" "$work/context" "$work/storage"
echo "kubernetes: built the image in $SECONDS s"

# Only the first process enters the cgroups, because with cgroup v2 it must be able to leave them empty.
# shellcheck disable=SC2016
setpriv --pdeathsig KILL unshare --net --mount --pid --fork --kill-child --mount-proc --uts --ipc \
  sh -ec 'for group in $0; do echo $$ > "$group/cgroup.procs"; done; exec unshare --cgroup "$@"' "${cgroups[*]}" \
  deploy/tests/in-node.sh python3 -B deploy/tests/workloads.py --images "$work/images" "$@" &
machine=$!
wait "$machine"
machine=""

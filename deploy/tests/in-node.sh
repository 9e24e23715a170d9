#!/usr/bin/env bash
# in-node.sh COMMAND…: prepares the mounts and the network of a Kubernetes node, and runs COMMAND there. kubernetes.sh starts it as
# the first process of new namespaces. The node has no route to the outside, and all its state is in memory.
set -euo pipefail
[ $$ = 1 ] || { echo "$0 needs namespaces of its own; run deploy/tests/kubernetes.sh" >&2; exit 1; }

resolver=$(readlink --canonicalize-missing /etc/resolv.conf)
for directory in /run /var/lib /var/log; do
  mount -t tmpfs -o mode=755 tmpfs "$directory"
done

# A new mount of a cgroup hierarchy shows only the node's own cgroup.
mount -t sysfs -o ro sysfs /sys
if grep --quiet --word-regexp memory /proc/self/cgroup; then
  mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
  while IFS=: read -r _ controllers _; do
    [ -n "$controllers" ] || continue
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    mount -t cgroup -o "${controllers/#name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
  done < /proc/self/cgroup
else
  # With cgroup v2, only a cgroup without processes can pass controllers to its children.
  mount -t cgroup2 cgroup2 /sys/fs/cgroup
  mkdir /sys/fs/cgroup/node
  echo $$ > /sys/fs/cgroup/node/cgroup.procs
  echo +cpu +cpuset +memory +pids > /sys/fs/cgroup/cgroup.subtree_control
fi

# Only the network's sysctls belong to the node. The kubelet checks some of the others, so files stand in for them.
mount --bind /proc/sys/net /proc/sys/net
mount --rbind /proc/sys /proc/sys
mount -o remount,bind,ro /proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
  kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
  file=$(mktemp --tmpdir=/run)
  echo "${setting#*=}" > "$file"
  mount --bind "$file" "/proc/sys/${setting%=*}"
done

# node.py has the same addresses.
hostname tricord-test-node
ip link set lo up
ip link add node type bridge
ip address add 10.200.0.1/24 dev node
ip link set node up
ip route add 10.96.0.0/16 dev node
echo 1 > /proc/sys/net/ipv4/ip_forward

# The test calls Services by name. /etc/resolv.conf may be a link into /run.
printf 'nameserver 10.200.0.1\nsearch svc.cluster.local\noptions ndots:5\n' > /run/node-resolv.conf
[ -e "$resolver" ] || install -D /dev/null "$resolver"
mount --bind /run/node-resolv.conf "$resolver"
mount --make-rshared /
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

# This shell remains the first process, because it reaps orphans.
"$@"

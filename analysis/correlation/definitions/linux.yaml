# Linux hosts: node_exporter, and the OpenTelemetry Collector's hostmetrics receiver.

conditions:
  # Storage. A disk that has disappeared is not counted as failed.
  - &host
    title: degraded RAID array
    names: [node_md_disks]
    condition: >-
      max without (state) ($metric{state="failed"} > 0
      or $metric{state="active"} < ignoring (state) node_md_disks_required)
    for: 10m
    severity: warning
    entity: host
    summary: the array ${device} of $name has a failed or missing disk
    next_step: read /proc/mdstat on $name, and replace the disk unless ${device} is already rebuilding
  - <<: *host
    title: unhealthy ZFS pool
    names: [node_zfs_zpool_state]
    condition: $metric{state=~"degraded|faulted|suspended|unavail"} == 1
    summary: the ZFS pool ${zpool} of $name is in the state ${state}
    next_step: run zpool status on $name
  # Only a filesystem that was writable counts. Offsets read far fewer samples than a range of one day.
  - &read_only
    <<: *host
    title: read-only filesystem
    names: [node_filesystem_readonly]
    condition: $metric{fstype=~"ext[234]|xfs|btrfs|f2fs"} == 1
    unless_usual: ($metric unless ($metric offset 30m == 0 or $metric offset 2h == 0 or $metric offset 1d == 0))
    summary: the filesystem ${mountpoint} of $name is no longer writable
    next_step: look for I/O errors in the kernel log of $name
  - <<: *read_only
    names: [system_filesystem_usage_bytes]
    condition: $metric{state="used", mode="ro", type=~"ext[234]|xfs|btrfs|f2fs"}
    unless_usual: >-
      ($metric{state="used", mode="ro"} unless ignoring (mode) ($metric{state="used", mode="rw"} offset 30m
      or $metric{state="used", mode="rw"} offset 2h or $metric{state="used", mode="rw"} offset 1d))
  # Such a filesystem has no usage metrics. The exporter lacks the permission for some others all the time.
  - <<: *read_only
    title: inaccessible filesystem
    names: [node_filesystem_device_error]
    condition: $metric{fstype=~"ext[234]|xfs|btrfs|f2fs|zfs|nfs4?|cifs|ceph"} == 1
    unless_usual: ($metric unless ignoring (device_error) ($metric offset 30m == 0 or $metric offset 2h == 0 or $metric offset 1d == 0))
    summary: the filesystem ${mountpoint} of $name is no longer accessible
    next_step: check ${device}, and look for I/O errors in the kernel log of $name
  # The metric with this title is critical only if it was recently lower. The same title and labels make both one finding.
  # Images, read-only mounts and boot partitions are often full by design, and the last 0.5% of a large volume lasts long.
  - &full_disk
    <<: *host
    title: disk utilization
    names: [node_filesystem_avail_bytes]
    condition: >-
      1 - ($metric{fstype=~"ext[234]|xfs|btrfs|f2fs|zfs|nfs4?|cifs|ceph|", mountpoint!~"/boot(/.*)?"} < 2^30)
      / (node_filesystem_size_bytes - node_filesystem_free_bytes + $metric or node_filesystem_size_bytes) >= 0.995
      unless node_filesystem_readonly == 1
    severity: critical
    kind: saturation
    unit: ratio
    summary: the disk utilization of ${mountpoint} on $name is $value
    next_step: free disk space on $name
  - <<: *full_disk
    names: [system_filesystem_usage_bytes]
    condition: >-
      1 - sum by ($resource, mountpoint) ($metric{state="free", mode!="ro",
      type=~"ext[234]|xfs|btrfs|f2fs|zfs|nfs4?|cifs|ceph|NTFS|ReFS|", mountpoint!~"/boot(/.*)?"} < 2^30)
      / sum by ($resource, mountpoint) ($metric{state=~"used|free"}) >= 0.995
  - <<: *full_disk
    names: [system_filesystem_usage_bytes]
    condition: >-
      1 - sum by ($resource, system_filesystem_mountpoint) ($metric{system_filesystem_state="free", system_filesystem_mode!="ro",
      system_filesystem_type=~"ext[234]|xfs|btrfs|f2fs|zfs|nfs4?|cifs|ceph|NTFS|ReFS|", system_filesystem_mountpoint!~"/boot(/.*)?"} < 2^30)
      / sum by ($resource, system_filesystem_mountpoint) ($metric{system_filesystem_state=~"used|free"}) >= 0.995
    summary: the disk utilization of ${system_filesystem_mountpoint} on $name is $value

  # Processes. The omitted units often fail on healthy hosts.
  - <<: *host
    title: failed systemd unit
    names: [node_systemd_unit_state]
    condition: $metric{state="failed", name!~"(fwupd-refresh|motd-news|dnf-makecache|.*-wait-online|user@.*|run-.*)[.]service"} == 1
    for: 15m
    summary: the systemd unit ${name} of $name is in the failed state
    next_step: run journalctl -u ${name} on $name
  - <<: *host
    title: restarting systemd unit
    names: [node_systemd_service_restart_total]
    condition: increase($metric[15m]) > 5
    for: 20m
    summary: the systemd unit ${name} of $name keeps restarting
    next_step: run journalctl -u ${name} on $name
  - <<: *host
    title: repeated OOM kills on a host
    names: [node_vmstat_oom_kill]
    condition: increase($metric[15m]) > 0
    for: 30m
    kind: saturation
    summary: the kernel of $name keeps killing processes for lack of memory
    next_step: find the killed processes in the kernel log of $name, and check their memory limits
  # The exception is for nightly jobs.
  - &overload
    <<: *host
    title: overloaded host
    names: [node_load5]
    condition: max by ($resource) ($metric) / count by ($resource) (node_cpu_seconds_total{mode="idle", cpu!=""}) > 3
    unless_usual: max by ($resource) ($metric offset 1d > $metric / 2)
    for: 30m
    kind: saturation
    summary: tasks on $name wait for a CPU or a disk, with a load average of $value per CPU
    next_step: find the busiest or blocked processes on $name
  - <<: *overload
    names: [system_cpu_load_average_5m]
    condition: max by ($resource) ($metric) / max by ($resource) (system_cpu_logical_count) > 3
  # A busy CPU is a problem only if tasks wait for it, and CPU pressure alone also rises with throttled containers.
  # The exception is for daily jobs, so it does not apply to a host that never rests.
  - &no_idle_time
    <<: *overload
    names: [node_cpu_seconds_total]
    condition: >-
      avg by ($resource) (rate($metric{mode="idle"}[5m])) < 0.05
      and (max by ($resource) (rate(node_pressure_cpu_waiting_seconds_total[5m])) > 0.5
      or max by ($resource) (node_load5 or node_load15) / count by ($resource) ($metric{mode="idle", cpu!=""}) > 1.5)
    unless_usual: >-
      (avg by ($resource) (rate($metric{mode="idle"}[5m] offset 1d)) < 0.1
      and avg by ($resource) (rate($metric{mode="idle"}[5m] offset 12h)) > 0.1)
    for: 1h
    summary: $name has almost no idle CPU time, and its tasks have to wait
  # By default, the Collector sums all CPUs and does not count them. The sum of all rates is their number.
  - <<: *no_idle_time
    names: [system_cpu_time_seconds_total]
    condition: >-
      sum by ($resource) (rate($metric{state=~"idle|", cpu_mode=~"idle|"}[5m])) / sum by ($resource) (rate($metric[5m])) < 0.05
      and max by ($resource) (system_cpu_load_average_5m or system_cpu_load_average_15m) / sum by ($resource) (rate($metric[5m])) > 1.5
    unless_usual: >-
      (max by ($resource) (system_cpu_load_average_5m offset 1d > system_cpu_load_average_5m / 2)
      and max by ($resource) (system_cpu_load_average_5m offset 12h < system_cpu_load_average_5m / 2))

  # Clock. The kernel's error estimate reaches its maximum after about 9 hours without a time source.
  - <<: *host
    title: unsynchronized clock
    names: [node_timex_sync_status]
    condition: $metric == 0 and node_timex_maxerror_seconds >= 16
    for: 30m
    summary: the clock of $name is not synchronized
    next_step: check the NTP client of $name
  - <<: *host
    title: clock skew
    names: [node_timex_offset_seconds]
    condition: abs($metric) > 0.05
    for: 30m
    unit: seconds
    summary: the clock of $name is off by $value
    next_step: check the NTP client of $name

  # Network
  - <<: *host
    title: degraded network bond
    names: [node_bonding_active]
    condition: $metric < node_bonding_slaves
    summary: the bond ${master} of $name has a link that is down
    next_step: check the cables and the switch ports of $name
  - &network_errors
    <<: *host
    title: network interface errors
    names: [node_network_receive_errs_total]
    condition: rate($metric[5m]) > 1
    unless: rate($metric[5m]) < 0.01 * rate(node_network_receive_packets_total[5m])
    for: 15m
    summary: the interface ${device} of $name has receive errors
    next_step: check the cable, the switch port and the MTU of ${device} on $name
  - <<: *network_errors
    names: [node_network_transmit_errs_total]
    unless: rate($metric[5m]) < 0.01 * rate(node_network_transmit_packets_total[5m])
    summary: the interface ${device} of $name has transmit errors
  - <<: *network_errors
    names: [system_network_errors_total]
    unless: rate($metric[5m]) < 0.01 * rate(system_network_packets_total[5m])
    summary: the interface ${device} of $name has ${direction} errors

  # Hardware
  - <<: *host
    title: uncorrectable memory errors
    names: [node_edac_uncorrectable_errors_total]
    condition: $metric > 0
    summary: the memory controller ${controller} of $name reports uncorrectable errors
    next_step: replace the faulty memory module of $name
  # The sensors' own alarms can stay set after the hardware has cooled down.
  - <<: *host
    title: overheated hardware
    names: [node_hwmon_temp_celsius]
    condition: max without (sensor) ($metric >= (node_hwmon_temp_crit_celsius > 0))
    for: 15m
    summary: the chip ${chip} of $name is critically hot, at $value °C
    next_step: check the cooling of $name

metrics:
  - &inodes
    title: share of inodes in use
    names: [node_filesystem_files_free]
    query: 1 - $metric{fstype=~"ext[234]|xfs|f2fs|nfs4?", $filter} / node_filesystem_files{fstype=~"ext[234]|xfs|f2fs|nfs4?", $filter}
    entity: host
    role: usage
    unit: ratio
    min_change: 0.3
    limit: 1
    next_step: find the directory with the most files on $name
  - <<: *inodes
    names: [system_filesystem_inodes_usage]
    query: >-
      sum by ($resource, mountpoint) ($metric{state="used", type=~"ext[234]|xfs|f2fs|nfs4?", $filter})
      / sum by ($resource, mountpoint) ($metric{$filter})
  - &conntrack
    <<: *inodes
    title: share of the conntrack table in use
    names: [node_nf_conntrack_entries]
    query: $metric{$filter} / node_nf_conntrack_entries_limit{$filter}
    next_step: find what opens connections on $name, or raise net.netfilter.nf_conntrack_max
  - {<<: *conntrack, names: [system_network_conntrack_count], query: '$metric{$filter} / system_network_conntrack_max{$filter}'}
  - <<: *inodes
    title: share of open file descriptors
    names: [node_filefd_allocated]
    query: $metric{$filter} / node_filefd_maximum{$filter}
    next_step: find the process that leaks files on $name, or raise fs.file-max

# etcd: its own metrics endpoint.

conditions:
  - &etcd
    title: etcd member without a leader
    names: [etcd_server_has_leader]
    condition: $metric == 0
    for: 3m
    severity: critical
    kind: unavailable
    entity: database
    system: etcd
    summary: $name has no etcd leader and cannot accept writes
    next_step: check that a majority of the etcd members are running and reachable from $name
  # `for` exceeds the range, so that the elections of a rolling restart do not count.
  - &warning
    <<: *etcd
    title: frequent etcd leader elections
    names: [etcd_server_leader_changes_seen_total]
    condition: increase($metric[15m]) > 3.5
    for: 20m
    severity: warning
    kind: anomaly
    summary: the etcd leader of $name keeps changing
    next_step: check the disk latency and the network of $name and its peers
  - <<: *warning
    title: failing etcd proposals
    names: [etcd_server_proposals_failed_total]
    condition: increase($metric[5m]) > 5
    for: 15m
    summary: etcd proposals keep failing on $name
  - &disk
    <<: *warning
    title: slow etcd disk
    names: [etcd_disk_wal_fsync_duration_seconds_sum]
    condition: rate($metric[5m]) / rate(etcd_disk_wal_fsync_duration_seconds_count[5m]) > 0.1
    for: 15m
    kind: saturation
    unit: seconds
    summary: an fsync of the etcd WAL takes $value on average on $name
    next_step: find what else uses the disk of $name, or move etcd to a faster disk
  - <<: *disk
    names: [etcd_disk_backend_commit_duration_seconds_sum]
    condition: rate($metric[5m]) / rate(etcd_disk_backend_commit_duration_seconds_count[5m]) > 0.15
    summary: an etcd backend commit takes $value on average on $name

metrics:
  - title: share of the etcd storage quota in use
    names: [etcd_mvcc_db_total_size_in_bytes]
    query: $metric{$filter} / (etcd_server_quota_backend_bytes{$filter} > 0)
    entity: database
    system: etcd
    role: usage
    unit: ratio
    min_change: 0.2
    limit: 1
    next_step: compact and defragment $name, or raise --quota-backend-bytes

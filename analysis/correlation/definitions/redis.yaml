# Redis and Valkey: redis_exporter and the Collector's redis receiver.

conditions:
  # The link is also down during a full synchronization.
  - &redis
    title: broken replication
    names: [redis_master_link_up]
    condition: $metric == 0
    for: 15m
    severity: warning
    entity: cache
    system: redis
    summary: $name does not replicate from its primary
    next_step: check the primary of $name, and its output buffer limit for replicas
  - <<: *redis
    title: failing persistence
    names: [redis_rdb_last_bgsave_status, redis_aof_last_write_status]
    for: 5m
    summary: $name cannot save its data to disk, and may reject writes
    next_step: check the disk space, the free memory and the directory permissions of $name
  - <<: *redis
    title: failed Redis Cluster slots
    names: [redis_cluster_slots_fail]
    condition: $metric > 0
    for: 3m
    severity: critical
    kind: unavailable
    summary: the cluster of $name has hash slots without a working primary
    next_step: find the failed primary with CLUSTER NODES on $name, and restart it or promote its replica
  - <<: *redis
    title: Sentinel without quorum
    names: [redis_sentinel_master_ckquorum_status]
    condition: max without (message) ($metric) == 0
    for: 10m
    summary: $name reaches too few Sentinels to fail over ${master_name}
    next_step: check the other Sentinels, and their network to $name
  - <<: *redis
    title: rejected writes
    names: [redis_errors_total]
    condition: increase($metric{err=~"READONLY|NOREPLICAS|OOM"}[3m]) > 0
    for: 10m
    summary: $name rejects writes with the error ${err}
    next_step: check the memory and the replicas of $name, and whether its clients have missed a failover
  - <<: *redis
    title: rejected connections
    names: [redis_rejected_connections_total, redis_connections_rejected_total]
    condition: increase($metric[3m]) > 0
    for: 5m
    kind: saturation
    summary: $name rejects new connections
    next_step: &connections find the clients that hold the connections of $name, or raise its connection limit

metrics:
  # Managed services disable CONFIG, and INFO has the limit only in newer versions.
  - title: share of connections in use
    names: [redis_connected_clients]
    query: $metric{$filter} / (redis_max_clients{$filter} > 0 or redis_config_maxclients{$filter} > 0)
    entity: cache
    system: redis
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: *connections

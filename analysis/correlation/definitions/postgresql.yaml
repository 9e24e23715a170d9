# PostgreSQL: postgres_exporter, pgbouncer_exporter and the Collector's postgresql receiver.

conditions:
  - &postgres
    title: failing WAL archiving
    names: [pg_stat_archiver_failed_count]
    condition: increase($metric[5m]) > 0 and increase(pg_stat_archiver_archived_count[5m]) == 0
    for: 10m
    severity: warning
    entity: database
    system: postgresql
    name_labels: [server]
    summary: $name cannot archive its WAL
    next_step: fix the archive command of $name before the WAL fills its disk
  # A replica may be catching up after a restore, or be delayed on purpose.
  - &lag
    <<: *postgres
    title: lagging replica
    names: [pg_replication_lag_seconds]
    condition: $metric > 120 or ($metric > 30 and delta($metric[3m]) > 0)
    unless: on ($resource) (delta($metric[10m]) < -120 or pg_settings_recovery_min_apply_delay_seconds > 0)
    for: 5m
    unit: seconds
    summary: $name lags behind its primary, now by $value
    next_step: check the replication of $name for slow disks, large writes and queries that block the replay
  # The primary does not know the configured delay of a replica, so only a growing lag counts.
  - <<: *lag
    names: [postgresql_wal_lag_seconds, postgresql_wal_delay_seconds]
    condition: $metric{operation="replay"} > 30
    unless: (delta($metric{operation="replay"}[10m]) < 30)
    summary: the replica ${replication_client} lags behind $name, now by $value
  - <<: *postgres
    title: inactive replication slot
    names: [pg_replication_slots_pg_wal_lsn_diff]
    condition: $metric > 5e9 and pg_replication_slots_active == 0
    for: 30m
    unit: bytes
    summary: the replication slot ${slot_name} of $name is inactive and retains $value of WAL
    next_step: restart the consumer of the slot ${slot_name} of $name, or drop the slot
  - <<: *postgres
    title: abandoned transaction
    names: [pg_stat_activity_max_tx_duration]
    condition: max by ($resource, server, datname) ($metric{state="idle in transaction"}) > 3600
    unit: seconds
    summary: an idle transaction in ${datname} of $name has been open for $value, which can block vacuuming
    next_step: find the transaction in pg_stat_activity of $name, and end it
  # Despite their names, these metrics count transactions. Writes stop at about 2^31.
  - <<: *postgres
    title: approaching transaction ID wraparound
    names: [pg_database_wraparound_age_datfrozenxid_seconds, pg_database_wraparound_age_datminmxid_seconds]
    condition: $metric / 2^31 > 0.75
    kind: saturation
    unit: ratio
    summary: ${datname} in $name is running out of transaction IDs, with $value in use
    next_step: end the oldest transactions in $name, and vacuum ${datname}
  - <<: *postgres
    title: exhausted PgBouncer pool
    names: [pgbouncer_pools_client_maxwait_seconds]
    condition: $metric >= 1
    for: 5m
    kind: saturation
    system: pgbouncer
    unit: seconds
    summary: clients of $name wait up to $value for a connection to ${database}
    next_step: find what holds the connections to ${database}, or enlarge the pool of $name

metrics:
  - title: availability
    names: [pgbouncer_up]
    entity: database
    system: pgbouncer
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - &connections
    title: share of connections in use
    names: [pgbouncer_used_clients]
    query: $metric{$filter} / pgbouncer_config_max_client_connections{$filter}
    entity: database
    system: pgbouncer
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  - <<: *connections
    names: [postgresql_backends]
    query: sum by ($resource) ($metric{$filter}) / max by ($resource) (postgresql_connection_max{$filter})
    system: postgresql

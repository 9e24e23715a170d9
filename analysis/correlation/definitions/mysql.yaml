# MySQL and MariaDB: mysqld_exporter and the Collector's mysql receiver.
# With MySQL 8.4, the exporter's replication metrics end in "source" and "replica_*" instead of "master" and "slave_*".

conditions:
  - &mysql
    title: rejected connections
    names: [mysql_global_status_connection_errors_total, mysql_connection_errors_total]
    condition: increase($metric{error="max_connections"}[3m]) > 0
    for: 5m
    severity: critical
    kind: saturation
    entity: database
    system: mysql
    summary: $name rejects clients because it is at its connection limit
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  # A replica may be catching up after a restore, or be delayed on purpose.
  - &lag
    <<: *mysql
    title: lagging replica
    names: [mysql_slave_status_seconds_behind_master, mysql_slave_status_seconds_behind_source]
    condition: $metric > 120 or ($metric > 30 and delta($metric[3m]) > 0)
    unless: (delta($metric[10m]) < -120 or $metric - mysql_slave_status_sql_delay <= 30)
    severity: warning
    kind: anomaly
    unit: seconds
    summary: $name lags behind its primary, now by $value
    next_step: check the replication of $name for slow disks, large transactions and locks
  - <<: *lag
    names: [mysql_replica_time_behind_source_seconds]
    unless: (delta($metric[10m]) < -120 or $metric - mysql_replica_sql_delay_seconds <= 30)
  # STOP REPLICA, as during a backup, sets no error.
  - <<: *mysql
    title: broken replication
    names:
      - mysql_slave_status_slave_io_running
      - mysql_slave_status_slave_sql_running
      - mysql_slave_status_replica_io_running
      - mysql_slave_status_replica_sql_running
    condition: $metric == 0
    unless: (mysql_slave_status_last_io_errno + mysql_slave_status_last_sql_errno == 0)
    severity: warning
    kind: anomaly
    summary: $name does not replicate from its primary
    next_step: read the last error in SHOW REPLICA STATUS on $name
  # MariaDB without Galera also reports the status 0, with a cluster size of 0.
  - <<: *mysql
    title: Galera node without quorum
    names: [mysql_global_status_wsrep_cluster_status]
    condition: $metric == 0 and mysql_global_status_wsrep_cluster_size > 0
    kind: unavailable
    summary: $name rejects queries because it has no Galera quorum
    next_step: check the other Galera nodes, and their network to $name

metrics:
  - title: replication lag
    names: [mysql_replica_time_behind_source_seconds]
    entity: database
    system: mysql
    role: backlog
    unit: seconds
    min_change: 30
    next_step: check the replication of $name

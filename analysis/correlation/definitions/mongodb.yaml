# MongoDB: Percona's mongodb_exporter and the Collector's mongodb receiver, which does not report replica set members.
# The exporter's diagnosticdata collector writes mongodb_rs_members_*, and replicasetstatus writes mongodb_members_*.

conditions:
  - &member
    title: unreachable replica set member
    names: [mongodb_rs_members_health, mongodb_members_health]
    condition: max by ($resource, member_idx) ($metric) == 0
    for: 10m
    severity: warning
    entity: database
    system: mongodb
    name_labels: [member_idx]
    summary: $name is unreachable from another member of its replica set
    next_step: check that $name is running and reachable
  # State 1 is PRIMARY.
  - <<: *member
    title: replica set without a primary
    names: [mongodb_rs_members_state, mongodb_members_state]
    condition: max by ($resource) ($metric == bool 1) == 0
    for: 3m
    severity: critical
    kind: unavailable
    name_labels: []
    summary: $name finds no primary in its replica set
    next_step: run rs.status() on $name, and restore a majority of the voting members
  # The dates are in milliseconds. A member that is delayed on purpose, or catching up, keeps pace with the clock.
  - <<: *member
    title: lagging replica
    names: [mongodb_rs_members_optimeDate, mongodb_members_optimeDate]
    condition: >-
      (max by ($resource) ($metric{member_state="PRIMARY"})
      - on ($resource) group_right () max by ($resource, member_idx) ($metric{member_state="SECONDARY"})) / 1000 > 60
    unless: on ($resource, member_idx) (deriv($metric{member_state="SECONDARY"}[10m]) > 950)
    for: 5m
    unit: seconds
    summary: $name lags behind its primary, now by $value
    next_step: check the replication of $name for slow disks and large writes

metrics:
  # The label cluster_role is empty while the server is down.
  - title: availability
    names: [mongodb_up, mongodb_health_ratio]
    query: max by ($resource) ($metric{$filter})
    entity: database
    system: mongodb
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - &connections
    title: share of connections in use
    names: [mongodb_ss_connections]
    query: >-
      sum by ($resource) ($metric{conn_type="current", $filter})
      / sum by ($resource) ($metric{conn_type=~"current|available", $filter})
    entity: database
    system: mongodb
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  - <<: *connections
    names: [mongodb_connection_count]
    query: >-
      sum by ($resource) ($metric{type="current", $filter})
      / sum by ($resource) ($metric{type=~"current|available", $filter})

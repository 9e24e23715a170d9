# HAProxy: the built-in Prometheus exporter of version 2.4 and later.

conditions:
  - title: backend without healthy servers
    names: [haproxy_backend_status]
    condition: $metric{state="DOWN"} == 1
    # The backend gets no traffic, or all of its servers are in maintenance.
    unless: >-
      ignoring (state) (increase(haproxy_backend_sessions_total[5m]) == 0
      or min without (server) (haproxy_server_status{state="MAINT"}) == 1)
    for: 5m
    severity: critical
    kind: unavailable
    summary: the backend ${proxy} of $name has no healthy server
    next_step: check why the servers of ${proxy} fail their health checks
  - title: unhealthy backend server
    names: [haproxy_server_status]
    condition: $metric{state="DOWN"} == 1
    # A standby fails its health checks by design, so only a server that was up counts.
    unless_usual: >-
      ($metric{state="DOWN"} unless ignoring (state) ($metric{state="UP"} offset 30m == 1
      or $metric{state="UP"} offset 2h == 1 or $metric{state="UP"} offset 1d == 1))
    for: 15m
    severity: warning
    summary: the server ${server} in the backend ${proxy} of $name fails its health checks
    next_step: check that ${server} is running and reachable
  - title: saturated backend
    names: [haproxy_backend_current_queue]
    condition: $metric > 0
    for: 15m
    severity: warning
    kind: saturation
    summary: requests wait for a free connection to the backend ${proxy} of $name
    next_step: check whether the servers of ${proxy} are slow, or raise their maxconn

metrics:
  - &connections
    title: share of connections in use
    names: [haproxy_process_current_connections]
    query: $metric{$filter} / haproxy_process_max_connections{$filter}
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: find the clients that hold the connections of $name, or raise its maxconn
  - {<<: *connections, names: [haproxy_frontend_current_sessions], query: '$metric{$filter} / haproxy_frontend_limit_sessions{$filter}'}

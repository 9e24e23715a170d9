# NGINX: nginx-prometheus-exporter, ingress-nginx, and the OpenTelemetry Collector's nginx receiver.

conditions:
  - &dropped
    title: dropped connections
    names: [nginx_connections_accepted]
    condition: rate($metric[3m]) - rate(nginx_connections_handled[3m]) > 0.1
    for: 10m
    severity: warning
    kind: saturation
    summary: $name drops new connections
    next_step: raise worker_connections and the open file limit of $name
  - <<: *dropped
    names: [nginx_connections_accepted_total]
    condition: rate($metric[3m]) - rate(nginx_connections_handled_total[3m]) > 0.1
  - title: failed configuration reload
    names: [nginx_ingress_controller_config_last_reload_successful]
    condition: $metric == 0
    for: 10m
    severity: warning
    summary: $name cannot load its new configuration
    next_step: find the invalid Ingress in the logs of $name

metrics:
  - title: availability
    names: [nginx_up]
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and serves its stub_status page
  - title: time until the certificate expires
    names: [nginx_ingress_controller_ssl_expire_time_seconds]
    query: max by ($resource, host) ($metric{host!="_", $filter}) - time()
    role: expiry
    unit: seconds
    harmful: fall
    min_change: 604800
    next_step: renew the certificate of $name

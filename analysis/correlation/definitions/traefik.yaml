# Traefik: its Prometheus metrics. Only services with a health check report the state of their servers.

conditions:
  # The backend is in `service`, or in `exported_service` if the scrape target has that label too.
  - title: backend without healthy servers
    names: [traefik_service_server_up]
    condition: >-
      max without (url, service, exported_service) (label_replace(
      label_replace($metric, "backend", "$1", "service", "(.+)"), "backend", "$1", "exported_service", "(.+)")) == 0
    for: 5m
    severity: critical
    kind: unavailable
    summary: the backend ${backend} of $name has no healthy server
    next_step: check why the servers of ${backend} fail their health checks
  - title: unhealthy backend server
    names: [traefik_service_server_up]
    condition: max without (service, exported_service) ($metric == 0 and ignoring (url) $metric == 1)
    for: 15m
    severity: warning
    summary: the backend server ${url} of $name fails its health checks
    next_step: check that ${url} is running and reachable

metrics:
  # The series of a replaced certificate can remain until Traefik restarts.
  - title: time until the certificate expires
    names: [traefik_tls_certs_not_after]
    query: max without (serial) ($metric{$filter}) - time()
    role: expiry
    unit: seconds
    harmful: fall
    min_change: 604800
    next_step: renew the certificate of $name

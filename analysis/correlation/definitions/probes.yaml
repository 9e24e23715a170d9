# Probes: blackbox_exporter, and the OpenTelemetry Collector's httpcheck receiver.
# entity-definitions.yaml covers the outages and certificates that blackbox_exporter reports.

conditions:
  - &probe
    title: flapping probe
    names: [probe_success]
    condition: 1 - avg_over_time($metric[15m]) > 0.2
    # A single outage has at most two changes.
    unless: changes($metric[15m]) < 4
    for: 15m
    severity: warning
    address_labels: [target, instance]
    unit: ratio
    summary: $value of the probes of $name fail
    next_step: check each instance of $name, and the network on the way to it
  - &slow
    <<: *probe
    title: slow probe
    names: [probe_duration_seconds]
    condition: $metric > 3
    unless: probe_success == 0
    unit: seconds
    summary: $name takes $value to respond to probes
    next_step: check whether $name is overloaded
  - <<: *slow
    names: [httpcheck_duration_milliseconds]
    condition: $metric / 1000 > 3
    unless: ignoring (error_message) httpcheck_error > 0
    address_labels: [http_url]

metrics:
  - title: probe success
    names: [httpcheck_status]
    query: max by ($resource, http_url) ($metric{http_status_class=~"2xx|3xx", $filter})
    address_labels: [http_url]
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - title: time until the certificate expires
    names: [httpcheck_tls_cert_remaining_seconds]
    query: max by ($resource, http_url) ($metric{$filter})
    address_labels: [http_url]
    role: expiry
    unit: seconds
    harmful: fall
    min_change: 604800
    next_step: renew the certificate of $name

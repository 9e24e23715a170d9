# CoreDNS 1.7 and later: its prometheus plugin.

conditions:
  - title: failing DNS queries
    names: [coredns_dns_responses_total]
    condition: >-
      (sum by ($resource) (rate($metric{rcode="SERVFAIL"}[5m])) > 0.1) / sum by ($resource) (rate($metric[5m])) > 0.05
    for: 10m
    severity: warning
    unit: ratio
    summary: $name responds to $value of its DNS queries with SERVFAIL
    next_step: check the log and the upstream resolvers of $name
  - title: slow DNS queries
    names: [coredns_dns_request_duration_seconds_sum]
    condition: >-
      sum by ($resource) (rate($metric[5m]))
      / (sum by ($resource) (rate(coredns_dns_request_duration_seconds_count[5m])) > 1) > 0.25
    for: 10m
    severity: warning
    unit: seconds
    summary: $name takes $value on average to respond to a DNS query
    next_step: check the upstream resolvers and the CPU limit of $name
  - title: unreachable DNS upstreams
    names: [coredns_forward_healthcheck_broken_total]
    condition: increase($metric[3m]) > 0
    for: 10m
    severity: warning
    summary: all upstream resolvers for a zone of $name fail their health checks
    next_step: check that the upstream resolvers of $name are running and reachable
  - title: CoreDNS panics
    names: [coredns_panics_total]
    condition: increase($metric[10m]) > 0
    for: 15m
    severity: warning
    summary: $name panics repeatedly while it handles DNS queries
    next_step: find the failing plugin in the log of $name

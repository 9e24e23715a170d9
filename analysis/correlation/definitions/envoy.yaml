# Envoy: /stats/prometheus with the default tags. Istio renames the cluster tag, and has its own request metrics.

conditions:
  # This counts failed connections, so an unused cluster without endpoints is not a problem.
  - title: backend without healthy servers
    names: [envoy_cluster_upstream_cx_none_healthy]
    condition: rate($metric{envoy_cluster_name!=""}[3m]) > 0.1
    for: 5m
    severity: critical
    kind: unavailable
    summary: $name finds no healthy endpoint in the cluster ${envoy_cluster_name}
    next_step: check the endpoints of ${envoy_cluster_name} and their health checks
  - title: unhealthy backend server
    names: [envoy_cluster_membership_healthy]
    condition: 1 - $metric{envoy_cluster_name!=""} / envoy_cluster_membership_total{envoy_cluster_name!=""} >= 0.5
    # Endpoints start and drain during a rollout.
    unless: increase(envoy_cluster_membership_change[5m]) > 0
    for: 15m
    severity: warning
    unit: ratio
    summary: $value of the endpoints in the cluster ${envoy_cluster_name} of $name are unhealthy
    next_step: check the endpoints of ${envoy_cluster_name} and their health checks
  - title: saturated backend
    names: [envoy_cluster_upstream_rq_pending_overflow]
    condition: rate($metric{envoy_cluster_name!=""}[3m]) > 0.1
    for: 10m
    severity: warning
    kind: saturation
    summary: a circuit breaker of $name rejects requests to the cluster ${envoy_cluster_name}
    next_step: check whether ${envoy_cluster_name} is slow, or raise its circuit breaker thresholds
  - title: disconnected control plane
    names: [envoy_control_plane_connected_state]
    condition: $metric == 0
    for: 15m
    severity: warning
    summary: $name is disconnected from its control plane, and gets no configuration updates
    next_step: check that the xDS server of $name is running and reachable

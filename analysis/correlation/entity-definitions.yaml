# What Tricord knows about span attributes, error messages, Kubernetes events and exporters.
# docs/reference/entities.md describes the format.

span_attributes:
  route: [http.route]
  peer_service: [service.peer.name, peer.service]
  address: [server.address, net.peer.name, url.full, http.url, network.peer.address, net.sock.peer.addr, net.peer.ip]
  port: [server.port, net.peer.port]
  database_system: [db.system.name, db.system]
  database: [db.namespace, db.name]
  statement: [db.query.text, db.statement, db.query.summary, db.operation.name, db.operation]
  messaging_system: [messaging.system]
  destination: [messaging.destination.name, messaging.destination, messaging.rabbitmq.destination.routing_key, messaging.rabbitmq.routing_key]
  status_code: [http.response.status_code, http.status_code, rpc.response.status_code, rpc.grpc.status_code, db.response.status_code]
  error_type: [error.type]

caches: [redis, valkey, memcached]

connection_spans: ['(?i)connect|acquire|checkout']

failures:
  - pattern: '(?i)too many (clients|connections)|connection slots'
    class: rejected
    entity: database
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  - pattern: '(?i)max number of clients|connection limit'
    class: rejected
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  - pattern: '(?i)refused|no route to host|unreachable|ENOTFOUND|EAI_AGAIN|no such host|UnknownHost|not known|shutting down|starting up|administrator command'
    class: unreachable
    next_step: check that $name is running and reachable
  - pattern: '(?i)QueuePool|pool (is )?(exhausted|timeout|limit)|PoolTimeout|connection is not available|(timeout|timed out) .{0,40}(from (the )?pool|acquir)'
    class: pool
    next_step: find what holds the pooled connections of $name, or enlarge its pool
  - pattern: '(?i)status 429\b|rate.?limit|too many requests|throttl|quota'
    class: rejected
    next_step: check the rate limit or quota of $name
  - pattern: '(?i)status 40[13]\b|unauthori[sz]ed|unauthenticated|permission denied|access denied|authentication failed|NOAUTH'
    class: rejected
    next_step: check the credentials and permissions for $name
  - pattern: '(?i)certificate|x509|SSLHandshake'
    class: rejected
    next_step: check the TLS certificate of $name
  - pattern: '(?i)\bOOM\b|out ?of ?memory|maxmemory|no space left'
    class: rejected
    next_step: free memory or disk space on $name, or raise its limit
  - pattern: '(?i)deadlock|lock.?(wait )?timeout|could not obtain lock'
    class: timeout
    next_step: find the transaction that holds the lock in $name
  - pattern: '(?i)(column|relation|table|function) .{0,80}(does not|doesn.t) exist|unknown column|no such (table|column)'
    class: rejected
    next_step: check the latest schema migration of $name
  - pattern: '(?i)read.only (option|transaction|mode)'
    class: rejected
    entity: database
    next_step: check why $name is read-only, and whether its clients have missed a failover
  - pattern: '(?i)time[d ]*out|deadline|status 504\b|cancell?ed'
    class: timeout
    next_step: check whether $name is overloaded or stuck
  - pattern: '(?i)connection (reset|closed|aborted|error|lost)|ConnectionError|ConnectException|ECONNRESET|broken pipe|socket hang up|\bEOF\b'
    class: unreachable
    next_step: check that $name is running and reachable

# The log records of the OpenTelemetry Collector's k8s_events receiver. The selector omits the logs of containers.
event_source:
  selector: '{service_name=~".+", k8s_container_name="", container=""}'
  reason: k8s.event.reason
  kind: k8s.object.kind
  name: k8s.object.name
  namespace: k8s.namespace.name

events:
  # Pods and workloads. The kubelet itself reports the OOM kill of a container only in the pod's status.
  - title: an OOM kill
    reasons: [OOMKilled, OOMKilling]
    kind: Pod
    score: 3.5
    role: restarts
    next_step: raise the memory limit of $name, or find its leak
  - title: a crash loop
    reasons: [BackOff, CrashLoopBackOff]
    message: restarting failed container
    score: 3
    role: restarts
    next_step: read the logs of the previous container of $name
  - title: a restart after failed probes
    reasons: [Killing]
    message: failed (liveness|startup) probe
    score: 2.5
    role: restarts
    next_step: check why $name does not respond to its probes
  - title: an eviction
    reasons: [Evicted, Preempted]
    score: 2
    next_step: check the resource requests of $name, and the capacity of its nodes
  - title: a failed image pull
    reasons: [Failed, BackOff]
    message: pull(ing)? image
    score: 2
    next_step: check the image name and the pull secret of $name
  - title: a container that cannot start
    reasons: [Failed]
    message: not found|couldn't find key|failed to (create|start)|runAsNonRoot
    score: 2
    next_step: check the command, the Secrets and the ConfigMaps of $name
  - title: a rejected pod
    reasons: [FailedCreate]
    score: 1.5
    next_step: check the quota and the admission policies for $name
  - title: failed scheduling
    reasons: [FailedScheduling]
    score: 1.2
    next_step: add nodes, or check the resource requests and the node constraints of $name
  # These also occur while healthy pods start.
  - title: a failed volume or network setup
    reasons: [FailedMount, FailedAttachVolume, FailedCreatePodSandBox]
    score: 0.8
  - {title: a failed probe, reasons: [Unhealthy], score: 0.7}

  # Nodes. OOMKilling comes from node-problem-detector, also if a container merely reaches its own limit.
  - title: an outage
    reasons: [NodeNotReady, Rebooted]
    kind: Node
    score: 3
    role: up
    next_step: check the kubelet and the network of $name
  - title: resource pressure
    reasons: [EvictionThresholdMet, NodeHasDiskPressure, NodeHasInsufficientMemory, NodeHasInsufficientPID]
    score: 1.3
    next_step: free memory or disk space on $name
  - title: an OOM kill
    reasons: [SystemOOM, OOMKilling]
    score: 1.1
    next_step: check the memory limits of the containers on $name

# A Deployment starts a ReplicaSet that had no pods. Before Kubernetes 1.32, the old number is last or missing.
rollouts:
  - title: a rollout
    reasons: [ScalingReplicaSet]
    message: '^Scaled up replica set \S+ (from 0 to \d+|to \d+( from 0)?)$'

# Applications send some other names that start with system_, such as Micrometer's system_cpu_usage.
host_metrics: [node_, windows_, system_cpu_load_average, system_cpu_time, system_cpu_utilization, system_memory_, system_filesystem_, cpu_usage_idle, host_cpu_]

reloads:
  - traefik_config_reloads_total
  - nginx_ingress_controller_config_last_reload_successful_timestamp_seconds
  - caddy_config_last_reload_success_timestamp_seconds
  - envoy_listener_manager_listener_modified
  - envoy_http_rds_config_reload
  - haproxy_process_start_time_seconds

requests:
  # OpenTelemetry
  - &http_server
    role: serve
    durations: [http_server_request_duration_seconds]
    endpoint_labels: [http_route, handler, uri, route]
    status_labels: [http_response_status_code, http_status_code, code, status, status_code]
    failed_status: ^5
  - {<<: *http_server, durations: [http_server_duration_milliseconds]}
  - &http_client
    role: call
    durations: [http_client_request_duration_seconds]
    peer_labels: [server_address, net_peer_name, client_name]
    port_labels: [server_port, net_peer_port]
    status_labels: [http_response_status_code, http_status_code, status, error_type]
    failed_status: ^[^123]
  - {<<: *http_client, durations: [http_client_duration_milliseconds]}
  - &rpc_server
    role: serve
    durations: [rpc_server_duration_milliseconds]
    endpoint_labels: [rpc_method, grpc_method]
    status_labels: [rpc_response_status_code, rpc_grpc_status_code, grpc_code]
    failed_status: (?i)^(2|4|12|13|14|15|unknown|deadline.*|unimplemented|internal|unavailable|data_?loss)$
  - {<<: *rpc_server, durations: [rpc_server_call_duration_seconds]}
  - role: call
    durations: [db_client_operation_duration_seconds]
    peer_labels: [server_address, db_namespace, db_system_name]
    peer_kind: database
    status_labels: [error_type]
    failed_status: .
  # Prometheus client libraries and Micrometer
  - {<<: *http_server, durations: [http_server_requests_seconds]}
  - {<<: *http_client, durations: [http_client_requests_seconds]}
  - {<<: *http_server, total: http_requests_total, durations: [http_request_duration_seconds], endpoint_labels: []}
  - {<<: *http_server, durations: [http_request_duration_seconds]}
  - {<<: *rpc_server, total: grpc_server_handled_total, durations: [grpc_server_handling_seconds]}
  # Service meshes and ingress controllers
  - role: serve
    total: istio_requests_total
    durations: [istio_request_duration_milliseconds]
    matchers: reporter!="source"
    service_labels: [destination_canonical_service, destination_workload]
    namespace_labels: [destination_workload_namespace]
    # The HTTP status 0 means that no response was sent. The flag DC is no failure, because clients also disconnect after one.
    status_labels: &istio_status [response_code, grpc_response_status]
    failed_status: &istio_failure ^(5..|0|2|4|12|13|14|15)$
    ignored_statuses: &grpc_success {grpc_response_status: "0"}
  - role: call
    total: istio_requests_total
    durations: [istio_request_duration_milliseconds]
    matchers: reporter!="destination", source_workload!="unknown"
    service_labels: [source_canonical_service, source_workload]
    namespace_labels: [source_workload_namespace]
    peer_labels: [destination_service_name, destination_workload]
    status_labels: *istio_status
    failed_status: *istio_failure
    ignored_statuses: *grpc_success
  - role: serve
    total: response_total
    matchers: direction="inbound"
    service_labels: [deployment]
    namespace_labels: [namespace]
    status_labels: [classification]
    failed_status: failure
  - role: serve
    total: nginx_ingress_controller_requests
    durations: [nginx_ingress_controller_request_duration_seconds]
    service_labels: [exported_service, service]
    namespace_labels: [exported_namespace, namespace]
    status_labels: [status]
    failed_status: ^5
  - {<<: *http_server, total: traefik_entrypoint_requests_total, durations: [traefik_entrypoint_request_duration_seconds]}
  - role: call
    is_proxy: true
    total: traefik_service_requests_total
    durations: [traefik_service_request_duration_seconds]
    peer_labels: [exported_service, service]
    status_labels: [code]
    failed_status: ^5
  - {<<: *http_server, total: haproxy_frontend_http_responses_total, durations: [], endpoint_labels: []}
  - role: call
    is_proxy: true
    total: haproxy_backend_http_responses_total
    peer_labels: [proxy, backend]
    status_labels: [code]
    failed_status: ^5
  # Istio's clusters lack this label, or have a | in it. The other omitted clusters serve Envoy itself.
  - role: call
    is_proxy: true
    total: envoy_cluster_upstream_rq
    durations: [envoy_cluster_upstream_rq_time]
    has_milliseconds: true
    matchers: envoy_cluster_name!~"|.*[|].*|[xs]ds[-_].*|prometheus_stats|self_admin|local_(app|agent)"
    peer_labels: [envoy_cluster_name]
    status_labels: [envoy_response_code]
    failed_status: ^5
  # Caddy counts a request in each top-level route. A site with a host name is one route.
  - {<<: *http_server, durations: [caddy_http_request_duration_seconds], endpoint_labels: []}
  # Span metrics and service graphs, for services whose spans are stored elsewhere
  - &span_metrics
    role: serve
    is_from_spans: true
    total: traces_spanmetrics_calls_total
    durations: [traces_spanmetrics_latency]
    matchers: span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"
    endpoint_labels: [span_name]
    status_labels: [status_code]
    failed_status: ERROR
  - <<: *span_metrics
    total: traces_span_metrics_calls_total
    durations: [traces_span_metrics_duration_milliseconds, traces_span_metrics_duration_seconds]
  - &service_graph
    role: call
    is_from_spans: true
    total: traces_service_graph_request_total
    failures: traces_service_graph_request_failed_total
    durations: [traces_service_graph_request_client_seconds, traces_service_graph_request_server_seconds]
    matchers: client!="user", connection_type!~"database|messaging_system"
    service_labels: [client]
    namespace_labels: [client_service_namespace]
    environment_labels: [client_deployment_environment_name]
    peer_labels: [server]
  - {<<: *service_graph, matchers: connection_type="database", peer_kind: database}
  - {<<: *service_graph, matchers: connection_type="messaging_system", peer_kind: queue}
  - <<: *service_graph
    role: serve
    durations: [traces_service_graph_request_server_seconds]
    matchers: connection_type=""
    service_labels: [server]
    namespace_labels: [server_service_namespace]
    environment_labels: [server_deployment_environment_name]
    peer_labels: []

metrics:
  # Processes
  - title: scrape success
    names: [up]
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - title: number of restarts in 3 minutes
    names: [process_start_time_seconds]
    query: changes($metric{$filter}[3m])
    role: restarts
    min_change: 1.5
    next_step: read the last log lines of $name before each restart
  - &cpu
    title: CPU usage
    names: [process_cpu_seconds_total, process_cpu_time_seconds_total, jvm_cpu_time_seconds_total, k8s_pod_cpu_time_seconds_total]
    query: sum by ($resource) (irate($metric{$filter}[3m]))
    role: usage
    unit: cores
    min_change: 0.15
    next_step: profile $name, and check its CPU limit
  - &memory
    title: memory usage
    names: [process_resident_memory_bytes, process_memory_usage_bytes, k8s_pod_memory_working_set_bytes, k8s_pod_memory_usage_bytes]
    role: usage
    unit: bytes
    min_change: 1.0e+8
    next_step: take a heap profile of $name, and check its memory limit
  - title: share of open file descriptors
    names: [process_open_fds]
    query: $metric{$filter} / process_max_fds{$filter}
    role: usage
    unit: ratio
    min_change: 0.3
    limit: 1
    next_step: look for leaked files or sockets in $name

  # Containers and Kubernetes. The filter on `id` omits the parent cgroups, which add up many containers.
  - <<: *cpu
    names: [container_cpu_usage_seconds_total, container_cpu_time_seconds_total]
    query: &container_rate >-
      sum by ($resource, name) (irate($metric{container!="POD",
      id!~"/(docker|kubepods|burstable|besteffort|system|user|slice|[./-])*|.*[.]service", $filter}[3m]))
    name_labels: &container [container, name]
    min_change: 0.1
  - {<<: *cpu, names: [k8s_pod_cpu_usage, container_cpu_usage], query: '$metric{$filter}', min_change: 0.1}
  - <<: *memory
    names: [container_memory_working_set_bytes, container_memory_usage_bytes]
    query: >-
      max by ($resource, name) ($metric{container!="POD",
      id!~"/(docker|kubepods|burstable|besteffort|system|user|slice|[./-])*|.*[.]service", $filter})
    name_labels: *container
    min_change: 5.0e+7
  - &memory_limit
    title: share of the memory limit in use
    names: [container_memory_working_set_bytes]
    query: >-
      max by ($resource, name) ($metric{container!="POD",
      id!~"/(docker|kubepods|burstable|besteffort|system|user|slice|[./-])*|.*[.]service", $filter}
      / (container_spec_memory_limit_bytes{$filter} > 0))
    name_labels: *container
    role: usage
    unit: ratio
    min_change: 0.5
    limit: 1
    includes_garbage: true
    next_step: take a heap profile of $name, or raise its memory limit
  - <<: *memory_limit
    names: [kube_pod_container_resource_limits]
    query: >-
      max by (namespace, pod, container) (container_memory_working_set_bytes{$filter})
      / max by (namespace, pod, container) ($metric{resource="memory", $filter} > 0)
  - <<: *memory_limit
    names: [k8s_container_memory_limit_utilization_ratio, k8s_pod_memory_limit_utilization_ratio]
    query: $metric{$filter}
  - title: volume utilization
    names: [kubelet_volume_stats_available_bytes]
    query: max by (namespace, persistentvolumeclaim) (1 - $metric{$filter} / kubelet_volume_stats_capacity_bytes{$filter})
    name_labels: [persistentvolumeclaim]
    role: usage
    unit: ratio
    min_change: 0.2
    limit: 1
    next_step: free disk space on the volume $name, or enlarge it
  - &throttling
    title: share of throttled CPU periods
    names: [container_cpu_cfs_throttled_periods_total]
    query: max by ($resource, name) (irate($metric{$filter}[3m]) / irate(container_cpu_cfs_periods_total{$filter}[3m]))
    name_labels: *container
    role: waiting
    unit: ratio
    min_change: 0.3
    next_step: raise the CPU limit of $name, or find what uses its CPU
  - <<: *throttling
    title: share of the CPU limit in use
    names: [k8s_pod_cpu_limit_utilization_ratio, k8s_container_cpu_limit_utilization_ratio]
    query: $metric{$filter}
    min_change: 0.6
  - title: disk throughput per second
    names: [container_fs_writes_bytes_total, container_fs_reads_bytes_total]
    query: *container_rate
    name_labels: *container
    role: usage
    unit: bytes
    min_change: 1.0e+7
    next_step: find what reads or writes files in $name
  - &container_count
    title: number of sockets
    names: [container_sockets]
    query: max by ($resource, name) ($metric{container!="POD", id!="/", $filter})
    name_labels: *container
    role: usage
    min_change: 100
    next_step: look for leaked sockets or waiting requests in $name
  - {<<: *container_count, title: number of threads, names: [container_threads], next_step: take a thread dump of $name}
  - title: rate of lost packets
    names: [container_network_transmit_packets_dropped_total, container_network_receive_packets_dropped_total]
    query: sum by ($resource, name) (irate($metric{id!="/", $filter}[3m]))
    name_labels: *container
    role: errors
    unit: per_second
    min_change: 1
    next_step: check the network of $name
  - title: number of OOM kills in 3 minutes
    names: [container_oom_events_total]
    query: sum by ($resource, name) (changes($metric{id!="/", $filter}[3m]))
    name_labels: *container
    role: restarts
    min_change: 0.5
    next_step: raise the memory limit of $name, or find its leak
  - title: number of OOM kills in 3 minutes
    names: [kube_pod_container_status_last_terminated_reason]
    query: >-
      sum by ($resource) (clamp_min(kube_pod_container_status_restarts_total{$filter}
      - min_over_time(kube_pod_container_status_restarts_total{$filter}[3m]), 0)
      and on (namespace, pod, container) $metric{reason="OOMKilled", $filter} == 1)
    role: restarts
    min_change: 0.5
    next_step: raise the memory limit of $name, or find its leak
  - title: number of restarts in 3 minutes
    names: [kube_pod_container_status_restarts_total, k8s_container_restart_count, k8s_container_restarts]
    query: sum by ($resource) (clamp_min($metric{$filter} - min_over_time($metric{$filter}[3m]), 0))
    role: restarts
    min_change: 0.5
    next_step: read the logs of the previous container of $name
  - title: number of containers that cannot start
    names: [kube_pod_container_status_waiting_reason]
    query: sum by ($resource, reason) ($metric{reason!~"ContainerCreating|PodInitializing", $filter})
    role: restarts
    min_change: 0.5
    next_step: read the Kubernetes events of $name
  - title: share of available replicas
    names: [kube_deployment_status_replicas_available]
    query: sum by (cluster, namespace, deployment) ($metric{$filter} / (kube_deployment_spec_replicas{$filter} > 0))
    name_labels: [deployment]
    role: up
    unit: ratio
    harmful: fall
    min_change: 0.6
    next_step: read the Kubernetes events of $name
  - title: readiness
    names: [kube_node_status_condition]
    query: sum by (cluster, node) ($metric{condition="Ready", status="true", $filter})
    entity: host
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check the kubelet and the network of $name

  # Runtimes and connection pools
  - {<<: *memory, title: heap usage after garbage collection, names: [jvm_memory_used_after_last_gc_bytes], min_change: 5.0e+7}
  - <<: *memory_limit
    title: share of the old generation in use after garbage collection
    names: [jvm_memory_used_after_last_gc_bytes]
    query: $metric{jvm_memory_pool_name=~".*(Old|Tenured).*", $filter} / (jvm_memory_limit_bytes{$filter} > 0)
    name_labels: []
    includes_garbage: false
  - <<: *memory
    title: usage of the old generation
    names: [jvm_memory_used_bytes]
    query: >-
      sum by ($resource) ($metric{jvm_memory_pool_name=~".*(Old|Tenured).*", $filter} or $metric{id=~".*(Old|Tenured).*", $filter})
  - {<<: *memory, title: heap usage, names: [go_memstats_heap_inuse_bytes, v8js_memory_heap_used_bytes], query: 'sum by ($resource) ($metric{$filter})'}
  - title: share of time in garbage collection
    names: [jvm_gc_duration_seconds_sum, jvm_gc_pause_seconds_sum, jvm_gc_collection_seconds_sum, go_gc_duration_seconds_sum]
    query: sum by ($resource) (irate($metric{$filter}[3m]))
    role: waiting
    unit: ratio
    min_change: 0.1
    next_step: take a heap profile of $name, and check its heap size
  - title: number of goroutines
    names: [go_goroutines, go_goroutine_count]
    role: usage
    min_change: 500
    next_step: take a goroutine profile of $name
  - title: event loop delay
    names: [nodejs_eventloop_delay_p99_seconds, nodejs_eventloop_lag_seconds]
    role: waiting
    unit: seconds
    min_change: 0.2
    next_step: profile $name to find what blocks its event loop
  - title: number of requests that wait for a pooled connection
    names: [hikaricp_connections_pending, db_client_connection_pending_requests, db_client_connections_pending_requests]
    role: waiting
    min_change: 1.5
    next_step: find what holds the pooled connections of $name, or enlarge its pool
  - title: number of pooled connections in use
    names: [db_client_connections_usage, db_client_connection_count]
    query: sum by ($resource) ($metric{state!="idle", db_client_connection_state!="idle", $filter})
    role: usage
    min_change: 3.5
    next_step: find what holds the pooled connections of $name, or enlarge its pool

  # Certificates and probes
  - title: time until the certificate expires
    names: [probe_ssl_earliest_cert_expiry, certmanager_certificate_expiration_timestamp_seconds]
    # A certificate of cert-manager is healthy until its renewal is 15 minutes late.
    query: $metric{$filter} - time() unless certmanager_certificate_renewal_timestamp_seconds{$filter} > time() - 900
    role: expiry
    unit: seconds
    harmful: fall
    min_change: 604800
    next_step: renew the certificate of $name
  - title: probe success
    names: [probe_success]
    address_labels: [target, instance]
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable

  # Hosts
  - &host_cpu
    title: CPU utilization
    names: [node_cpu_seconds_total, system_cpu_time_seconds_total]
    # The other modes are needed only if a series is the sum of all CPUs, which is the Collector's default.
    query: >-
      1 - (clamp_max(avg by ($resource) (irate($metric{cpu!="", mode=~"idle|", state=~"idle|", cpu_mode=~"idle|", $filter}[3m])), 1)
      or sum by ($resource) (irate($metric{cpu="", mode=~"idle|", state=~"idle|", cpu_mode=~"idle|", $filter}[3m]))
      / sum by ($resource) (irate($metric{cpu="", $filter}[3m])))
    entity: host
    role: usage
    unit: ratio
    min_change: 0.4
    next_step: find the busiest process on $name
  - {<<: *host_cpu, names: [k8s_node_cpu_utilization_ratio], query: '$metric{$filter}'}
  - {<<: *host_cpu, title: CPU usage, names: [k8s_node_cpu_usage], query: '$metric{$filter}', unit: cores, min_change: 1}
  - &host_memory
    title: memory utilization
    names: [node_memory_MemAvailable_bytes]
    query: 1 - $metric{$filter} / node_memory_MemTotal_bytes{$filter}
    entity: host
    role: usage
    unit: ratio
    min_change: 0.3
    limit: 1
    next_step: find the largest process on $name
  - <<: *host_memory
    names: [system_memory_usage_bytes]
    # Slabs are part of other states. Shared memory is both used and cached, so only the optional limit is an exact total.
    query: >-
      sum by ($resource) ($metric{state="used", $filter} or $metric{system_memory_state="used", $filter})
      / (sum by ($resource) (system_memory_limit_bytes{$filter})
      or sum by ($resource) ($metric{state!~"slab.*", system_memory_state!~"slab.*", $filter}))
  - &host_disk
    title: disk utilization
    names: [node_filesystem_avail_bytes]
    # As in df, reserved blocks are neither used nor available.
    query: >-
      1 - $metric{fstype!~"tmpfs|ramfs|squashfs|erofs|iso9660|overlay", $filter}
      / (node_filesystem_size_bytes{$filter} - node_filesystem_free_bytes{$filter} + $metric{$filter} or node_filesystem_size_bytes{$filter})
    entity: host
    role: usage
    unit: ratio
    min_change: 0.2
    limit: 1
    next_step: free disk space on $name
  - <<: *host_disk
    names: [system_filesystem_usage_bytes]
    query: >-
      1 - sum by ($resource, mountpoint, system_filesystem_mountpoint) (
      $metric{state="free", type!~"tmpfs|ramfs|squashfs|erofs|iso9660|overlay|devfs|CDFS|UDF", $filter}
      or $metric{system_filesystem_state="free", system_filesystem_type!~"tmpfs|ramfs|squashfs|erofs|iso9660|overlay|devfs|CDFS|UDF", $filter})
      / sum by ($resource, mountpoint, system_filesystem_mountpoint) ($metric{state!="reserved", system_filesystem_state!="reserved", $filter})
  - &host_waiting
    title: share of time in which the disk is busy
    names: [node_disk_io_time_seconds_total, system_disk_io_time_seconds_total]
    query: irate($metric{$filter}[3m])
    entity: host
    role: waiting
    unit: ratio
    min_change: 0.5
    next_step: find the process that uses the disk of $name
  - {<<: *host_waiting, title: CPU pressure, names: [node_pressure_cpu_waiting_seconds_total], next_step: find the busiest process on $name}
  - {<<: *host_waiting, title: I/O pressure, names: [node_pressure_io_waiting_seconds_total]}
  - {<<: *host_waiting, title: memory pressure, names: [node_pressure_memory_waiting_seconds_total], min_change: 0.1, next_step: find the largest process on $name}
  - title: rate of network errors and retransmissions
    names: [node_netstat_Tcp_RetransSegs, system_network_errors_total]
    query: sum by ($resource) (irate($metric{$filter}[3m]))
    entity: host
    role: errors
    unit: per_second
    min_change: 20
    next_step: check the network of $name

  # PostgreSQL
  - &available
    title: availability
    names: [pg_up]
    entity: database
    system: postgresql
    name_labels: [server]
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - &postgres
    title: number of sessions that wait for a lock
    names: [pg_stat_activity_count]
    query: sum by ($resource, server) ($metric{wait_event_type="Lock", $filter})
    entity: database
    system: postgresql
    name_labels: [server]
    role: waiting
    min_change: 0.5
    next_step: find the transaction that holds the lock in $name
  - <<: *postgres
    title: number of exclusive table locks
    names: [pg_locks_count]
    query: sum by ($resource, server) ($metric{mode="accessexclusivelock", $filter})
  - {<<: *postgres, title: number of deadlocks in 3 minutes, names: [pg_stat_database_deadlocks], query: 'sum by ($resource, server) (increase($metric{$filter}[3m]))', role: errors, min_change: 2}
  - <<: *postgres
    title: age of the oldest transaction
    names: [pg_stat_activity_max_tx_duration]
    query: max by ($resource, server) ($metric{$filter})
    role: duration
    unit: seconds
    min_change: 300
    next_step: find the oldest transaction in $name
  - &connections
    <<: *postgres
    title: share of connections in use
    query: sum by ($resource, server) ($metric{$filter}) / sum by ($resource, server) (pg_settings_max_connections{$filter})
    role: usage
    unit: ratio
    min_change: 0.4
    limit: 1
    next_step: find the clients that hold the connections of $name, or raise its connection limit
  - &replication
    <<: *postgres
    title: replication lag
    names: [pg_replication_lag_seconds]
    query: $metric{$filter}
    role: backlog
    unit: seconds
    min_change: 30
    next_step: check the replication of $name
  - &read_only
    <<: *postgres
    title: read-only setting
    names: [pg_settings_default_transaction_read_only]
    query: $metric{$filter}
    role: errors
    next_step: check why $name is read-only, and whether its clients have missed a failover
  - &scans
    <<: *postgres
    title: rate of scanned rows
    names: [pg_stat_database_tup_returned]
    query: sum by ($resource, server) (irate($metric{$filter}[3m]))
    role: usage
    unit: per_second
    min_change: 200000
    next_step: check $name for a missing index or a changed query plan

  # MySQL
  - {<<: *available, names: [mysql_up], system: mysql}
  - {<<: *connections, names: [mysql_global_status_threads_connected], system: mysql, query: '$metric{$filter} / mysql_global_variables_max_connections{$filter}'}
  - {<<: *replication, names: [mysql_slave_status_seconds_behind_master], system: mysql}
  - {<<: *replication, names: [mysql_slave_status_seconds_behind_source], system: mysql}
  - &mysql_rate
    <<: *postgres
    title: rate of row lock waits
    names: [mysql_global_status_innodb_row_lock_waits]
    query: irate($metric{$filter}[3m])
    system: mysql
    unit: per_second
  - {<<: *mysql_rate, title: rate of slow queries, names: [mysql_global_status_slow_queries], role: duration, next_step: read the slow query log of $name}
  # A primary that has become a replica explains the failures after a switchover, but is no lasting problem.
  - <<: *read_only
    names: [mysql_global_variables_read_only]
    query: $metric{$filter} unless ($metric{$filter} offset 10m == 1 and on ($resource) mysql_slave_status_sql_delay{$filter})
    system: mysql
  - <<: *scans
    names: [mysql_global_status_handlers_total]
    query: sum by ($resource) (irate($metric{handler=~"read_(rnd_)?next", $filter}[3m]))
    system: mysql
  - <<: *postgres
    title: number of running or blocked statements
    names: [mysql_global_status_threads_running]
    query: $metric{$filter}
    system: mysql
    role: backlog
    min_change: 2
    next_step: check the process list of $name for locks and slow statements

  # Redis
  - {<<: *available, names: [redis_up], entity: cache, system: redis}
  - &redis
    title: memory usage
    names: [redis_memory_used_bytes]
    entity: cache
    system: redis
    role: usage
    unit: bytes
    min_change: 1.0e+8
    next_step: find the keys that fill $name, or raise its memory limit
  - {<<: *redis, title: share of the memory limit in use, query: '$metric{$filter} / (redis_memory_max_bytes{$filter} > 0)', unit: ratio, min_change: 0.4}
  - <<: *redis
    title: share of the memory limit in use without eviction
    query: >-
      $metric{$filter} / (redis_memory_max_bytes{$filter} > 0)
      and on ($resource) redis_instance_info{maxmemory_policy="noeviction", $filter}
    unit: ratio
    min_change: 0.4
    limit: 1
  - &redis_rate
    <<: *redis
    title: rate of evictions
    names: [redis_evicted_keys_total]
    query: irate($metric{$filter}[3m])
    role: errors
    unit: per_second
    min_change: 1
  - {<<: *redis_rate, title: rate of rejected connections, names: [redis_rejected_connections_total], min_change: 0.1, next_step: raise the client limit of $name}
  - <<: *redis
    title: share of cache misses
    names: [redis_keyspace_misses_total]
    query: irate($metric{$filter}[3m]) / (irate($metric{$filter}[3m]) + irate(redis_keyspace_hits_total{$filter}[3m]) > 1)
    unit: ratio
    min_change: 0.5
    next_step: check whether $name was flushed or evicts keys

  # Queues
  - &backlog
    title: number of unprocessed messages
    names: [kafka_consumergroup_lag]
    query: sum by ($resource, topic, consumergroup) ($metric{$filter})
    entity: queue
    system: kafka
    name_labels: [topic]
    role: backlog
    min_change: 1000
    next_step: check whether the consumers of $name are stuck or too slow
  - <<: *backlog
    title: number of under-replicated partitions
    names: [kafka_topic_partition_under_replicated_partition]
    query: sum by ($resource, topic) ($metric{$filter})
    role: errors
    min_change: 0.5
    next_step: check the brokers of $name
  - {<<: *available, title: number of brokers, names: [kafka_brokers], entity: queue, system: kafka}
  - {<<: *backlog, names: [rabbitmq_queue_messages_ready], query: 'sum by ($resource, queue) ($metric{$filter})', system: rabbitmq, name_labels: [queue], min_change: 50}
  - {<<: *backlog, title: length, names: [redis_key_size], query: '$metric{$filter}', system: '', name_labels: [key], min_change: 50}

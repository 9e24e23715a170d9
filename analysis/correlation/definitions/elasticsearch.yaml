# Elasticsearch and OpenSearch: elasticsearch_exporter and the Collector's elasticsearch receiver.

conditions:
  - &red
    title: red cluster health
    names: [elasticsearch_cluster_health_status]
    condition: $metric{color="red"} == 1
    for: 5m
    severity: critical
    kind: unavailable
    entity: database
    system: elasticsearch
    summary: the cluster health of $name is red, so some of its data is unavailable
    next_step: request _cluster/allocation/explain from $name to find why shards are unassigned
  - {<<: *red, names: [elasticsearch_cluster_health], condition: '$metric{status="red"} == 1'}
  # A single node cannot assign replicas, and a rolling restart keeps recovering shards.
  - &yellow
    <<: *red
    title: yellow cluster health
    condition: $metric{color="yellow"} == 1
    unless: on ($resource) elasticsearch_cluster_health_initializing_shards > 0
    unless_usual: on ($resource) max_over_time(elasticsearch_cluster_health_number_of_data_nodes[6h]) == 1
    for: 30m
    severity: warning
    kind: anomaly
    summary: the cluster health of $name is yellow, so some of its shards lack a replica
  - <<: *yellow
    names: [elasticsearch_cluster_health]
    condition: $metric{status="yellow"} == 1
    unless: on ($resource) elasticsearch_cluster_shards{state="initializing"} > 0
    unless_usual: on ($resource) max_over_time(elasticsearch_cluster_data_nodes[6h]) == 1
  # The default high watermark is 90%, but requires at most 150 GB of free space.
  - &node
    <<: *red
    title: disk above the high watermark
    names: [elasticsearch_filesystem_data_available_bytes]
    condition: 1 - ($metric < 150e9) / elasticsearch_filesystem_data_size_bytes > 0.9
    for: 15m
    severity: warning
    kind: saturation
    name_labels: [name, elasticsearch_node_name]
    unit: ratio
    summary: the disk of $name is nearly full, now at $value
    next_step: delete old indices or enlarge the disk of $name before its indices become read-only
  - <<: *node
    names: [elasticsearch_node_fs_disk_available_bytes]
    condition: 1 - ($metric < 150e9) / elasticsearch_node_fs_disk_total_bytes > 0.9
  - &heap
    <<: *node
    title: full Elasticsearch heap
    names: [elasticsearch_jvm_memory_used_bytes]
    condition: $metric{area="heap"} / elasticsearch_jvm_memory_max_bytes{area="heap"} > 0.9
    summary: the heap of $name is nearly full, now at $value
    next_step: check $name for large aggregations and too many shards, or enlarge its heap
  # Other receivers use the same names for the heap.
  - <<: *heap
    names: [elasticsearch_node_fs_disk_total_bytes]
    condition: (jvm_memory_heap_used_bytes and $metric) / jvm_memory_heap_max_bytes > 0.9
  - &rejected
    <<: *node
    title: rejected searches or writes
    names: [elasticsearch_thread_pool_rejected_count]
    condition: rate($metric{type=~"search|write"}[3m]) > 0
    for: 10m
    unit: per_second
    summary: $name rejects ${type} requests because its queue is full
    next_step: find the busiest shards of $name, and reduce their load or add nodes
  - <<: *rejected
    names: [elasticsearch_node_thread_pool_tasks_finished_total]
    condition: rate($metric{thread_pool_name=~"search|write", state="rejected"}[3m]) > 0
    summary: $name rejects ${thread_pool_name} requests because its queue is full
  # The exporter refreshes this metric only every 5 minutes, so a restart would fail the check of the role up.
  - <<: *red
    title: unreachable Elasticsearch
    names: [elasticsearch_clusterinfo_up]
    condition: $metric == 0
    for: 7m
    summary: $name does not respond to its exporter
    next_step: check that $name is running and reachable

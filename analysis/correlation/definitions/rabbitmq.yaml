# RabbitMQ: the rabbitmq_prometheus plugin, rabbitmq_exporter and the Collector's rabbitmq receiver.

conditions:
  - &alarm
    title: RabbitMQ memory alarm
    names: [rabbitmq_alarms_memory_used_watermark, rabbitmq_node_mem_alarm]
    condition: $metric > 0
    for: 3m
    severity: critical
    kind: saturation
    entity: queue
    system: rabbitmq
    summary: $name blocks publishers because it is low on memory
    next_step: drain the longest queues of $name, or raise its memory limit
  - <<: *alarm
    title: RabbitMQ disk alarm
    names: [rabbitmq_alarms_free_disk_space_watermark, rabbitmq_node_disk_free_alarm]
    summary: $name blocks publishers because it is low on disk space
    next_step: free disk space on $name
  - &peers
    <<: *alarm
    title: unreachable RabbitMQ node
    names: [rabbitmq_unreachable_cluster_peers_count, rabbitmq_partitions]
    for: 15m
    severity: warning
    kind: anomaly
    summary: $name cannot reach some nodes of its cluster
    next_step: run rabbitmqctl cluster_status on $name, and check the missing nodes and their network
  # Dead-letter queues, delay queues and the queues of scheduled jobs have no consumer most of the time.
  - &unconsumed
    <<: *peers
    title: queue without consumers
    names: [rabbitmq_queue_consumers]
    condition: rabbitmq_queue_messages_ready > 0 and $metric == 0
    unless_usual: (quantile_over_time(0.75, $metric[6h]) == 0)
    for: 10m
    name_labels: [queue, rabbitmq_queue_name]
    summary: $name has waiting messages and no consumer
    next_step: check that the consumers of $name are running and connected
  - <<: *unconsumed
    names: [rabbitmq_detailed_queue_consumers]
    condition: rabbitmq_detailed_queue_messages_ready > 0 and $metric == 0
  - <<: *unconsumed
    names: [rabbitmq_consumer_count]
    condition: sum without (state) (rabbitmq_message_current{state="ready"}) > 0 and $metric == 0

metrics:
  - title: availability
    names: [rabbitmq_up]
    entity: queue
    system: rabbitmq
    role: up
    harmful: fall
    min_change: 0.5
    next_step: check that $name is running and reachable
  - title: share of open file descriptors
    names: [rabbitmq_process_open_fds]
    query: $metric{$filter} / rabbitmq_process_max_fds{$filter}
    entity: queue
    # Without a system, so that the node does not count as another exporter next to its queues.
    role: usage
    unit: ratio
    min_change: 0.3
    limit: 1
    next_step: look for leaked connections to $name, or raise its limit of open files
  - title: number of unprocessed messages
    names: [rabbitmq_message_current, rabbitmq_detailed_queue_messages_ready]
    query: $metric{state!="unacknowledged", $filter}
    entity: queue
    system: rabbitmq
    name_labels: [queue, rabbitmq_queue_name]
    role: backlog
    min_change: 50
    next_step: check whether the consumers of $name are stuck or too slow

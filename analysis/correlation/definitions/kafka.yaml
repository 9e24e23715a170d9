# Kafka: kafka_exporter, the JMX exporter with its example rules, and the Collector's kafkametrics and jmx receivers.

conditions:
  - &offline
    title: offline partitions
    names:
      - kafka_controller_kafkacontroller_offlinepartitionscount
      - kafka_controller_KafkaController_OfflinePartitionsCount
      - kafka_partition_offline
    condition: sum without (partition) ($metric) > 0
    for: 3m
    severity: critical
    kind: unavailable
    entity: queue
    system: kafka
    name_labels: [topic]
    summary: $name has partitions without a leader
    next_step: find the failed brokers or disks in the cluster of $name
  # kafka_exporter omits the leader of an offline partition. The last term requires that the metric is not dropped.
  - <<: *offline
    names: [kafka_topic_partition_leader]
    condition: >-
      (kafka_topic_partitions unless kafka_topic_partitions <= count without (partition) ($metric))
      and on ($resource) $metric{partition="0"}
    for: 5m
  - <<: *offline
    title: too few in-sync replicas
    names: [kafka_server_replicamanager_underminisrpartitioncount, kafka_server_ReplicaManager_UnderMinIsrPartitionCount]
    for: 5m
    summary: $name has partitions below min.insync.replicas, which reject writes with acks=all
  # Reported per cluster or broker, because one failed broker affects most topics.
  - &under_replicated
    <<: *offline
    title: under-replicated partitions
    names:
      - kafka_topic_partition_under_replicated_partition
      - kafka_server_replicamanager_underreplicatedpartitions
      - kafka_server_ReplicaManager_UnderReplicatedPartitions
      - kafka_partition_under_replicated
      - kafka_partition_underReplicated
    condition: sum by ($resource) ($metric) > 0
    # The number falls repeatedly during a rolling restart or a reassignment.
    unless: on ($resource) (resets($metric[15m]) > 0)
    for: 15m
    severity: warning
    kind: anomaly
    summary: $name has partitions whose replicas are out of sync
  - <<: *under_replicated
    names: [kafka_partition_replicas_in_sync]
    condition: count by ($resource) ($metric < kafka_partition_replicas)
    unless: on ($resource) ($metric > min_over_time($metric[15m]))
  # A group without members may be abandoned or run on a schedule, so only its history can show a problem.
  - &stuck
    <<: *under_replicated
    title: stuck consumer
    names: [kafka_consumergroup_lag]
    condition: sum without (partition) ($metric > 100 and delta(kafka_consumergroup_current_offset[5m]) == 0)
    unless: ignoring (topic) (kafka_consumergroup_members == 0)
    for: 10m
    summary: the consumer group ${consumergroup} makes no progress on partitions of $name, where $value messages wait
    next_step: check the consumers of $name for a hang, repeated rebalances or a message that always fails
  - <<: *stuck
    names: [kafka_consumer_group_lag_ratio]
    condition: sum without (partition) ($metric > 100 and delta(kafka_consumer_group_offset_ratio[5m]) == 0)
    unless: ignoring (topic) (kafka_consumer_group_members == 0)
    summary: the consumer group ${group} makes no progress on partitions of $name, where $value messages wait

metrics:
  # The receiver declares the unit 1, which becomes the suffix _ratio.
  - title: number of unprocessed messages
    names: [kafka_consumer_group_lag_sum_ratio]
    entity: queue
    system: kafka
    name_labels: [topic]
    role: backlog
    min_change: 1000
    next_step: check whether the consumers of $name are stuck or too slow

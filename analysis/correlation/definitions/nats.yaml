# NATS: prometheus-nats-exporter, with its default prefixes and with the prefix "nats" of the Helm chart.

conditions:
  - &nats
    title: unhealthy NATS server
    names: [gnatsd_healthz_status_value, nats_healthz_status_value]
    condition: max by ($resource) ($metric == bool 0) == 1
    for: 10m
    severity: warning
    entity: queue
    system: nats
    summary: $name is unreachable or fails its health check
    next_step: check that $name is running, and read the error at its /healthz
  - <<: *nats
    title: slow NATS consumers
    names: [gnatsd_varz_slow_consumers, nats_varz_slow_consumers]
    condition: increase($metric[5m]) > 0
    summary: $name keeps finding clients that read too slowly and may lose messages
    next_step: find the slow consumers in the log of $name
  # A consumer without unacknowledged messages may be abandoned or run on a schedule.
  - &stuck
    <<: *nats
    title: stuck consumer
    names: [jetstream_consumer_num_pending]
    condition: >-
      max by ($resource, account, stream_name, consumer_name) ($metric{is_consumer_leader!="false"} > 100
      and jetstream_consumer_num_ack_pending > 0 and delta(jetstream_consumer_delivered_stream_seq[5m]) == 0)
    name_labels: [stream_name]
    summary: the consumer ${consumer_name} makes no progress on $name, where $value messages wait
    next_step: check why the clients of ${consumer_name} do not acknowledge the messages of $name
  - <<: *stuck
    names: [nats_consumer_num_pending]
    condition: >-
      max by ($resource, account, stream_name, consumer_name) ($metric{is_consumer_leader!="false"} > 100
      and nats_consumer_num_ack_pending > 0 and delta(nats_consumer_delivered_stream_seq[5m]) == 0)

metrics:
  - &storage
    title: share of JetStream storage in use
    names: [gnatsd_varz_jetstream_stats_storage]
    query: $metric{$filter} / (gnatsd_varz_jetstream_config_max_storage{$filter} > 0)
    entity: queue
    system: nats
    role: usage
    unit: ratio
    min_change: 0.2
    limit: 1
    next_step: shorten the retention of the streams of $name, or raise its storage limit
  - <<: *storage
    names: [nats_varz_jetstream_stats_storage]
    query: $metric{$filter} / (nats_varz_jetstream_config_max_storage{$filter} > 0)
  - title: number of unprocessed messages
    names: [jetstream_consumer_num_pending, nats_consumer_num_pending]
    query: max by ($resource, account, stream_name, consumer_name) ($metric{is_consumer_leader!="false", $filter})
    entity: queue
    system: nats
    name_labels: [stream_name]
    role: backlog
    min_change: 1000
    next_step: check whether the consumers of $name are stuck or too slow

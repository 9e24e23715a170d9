http_listen: 127.0.0.1:1
otlp_grpc_listen: 127.0.0.1:2
otlp_http_listen: 127.0.0.1:3
syslog_listen: 127.0.0.1:5
jaeger_listen: 127.0.0.1:7
jaeger_udp_listen: 127.0.0.1:8
skywalking_listen: shop@127.0.0.1:9
pinpoint_listen: 127.0.0.1:10
cat_listen: 127.0.0.1:11
kafka_brokers:
- 127.0.0.1:12
kafka_config: /etc/tricord/kafka.yaml
postgres_listen: 127.0.0.1:6
web_config: /etc/tricord/web.yaml
access: /etc/tricord/access.yaml
federation: /etc/tricord/federation.yaml
dashboards: shop@/etc/tricord/dashboards
log_rules: /etc/tricord/log-rules.yaml
trace_rules: /etc/tricord/trace-rules.yaml
traces_full_retention: 36h
scrape_config: shop@/etc/prometheus/prometheus.yml
rule_files:
- /etc/tricord/rules/*.yaml
- shop@/etc/tricord/shop.yaml
alertmanager:
- http://a:9093
- http://b:9093
alerting_config: /etc/tricord/alerting.yaml
alertmanager_config:
- /etc/tricord/alertmanager.yaml
- shop@/etc/tricord/shop-alertmanager.yaml
on_call_config:
- shop@/etc/tricord/shop-on-call.yaml
secret_key_file: /etc/tricord/secret.key
external_url: https://tricord.example
rpc_listen: 127.0.0.1:4
rpc_tls: /etc/tricord/rpc.yaml
rpc_secret_file: /etc/tricord/rpc.secret
rpc_secret_optional: true
data_dir: /srv/tricord
metadata:
- a:1
- b:2
advertise: here:4
zone: rack-1
create_cluster: true
replicas: 5
min_insync: 3
shards: 128
retention: 14d
retention_size: 500GiB
retention_classes:
  long: 365d
  short: 3d
retention_logs:
- tenant: shop
  selector: '{app="a"} |= "b, c"'
  period: 36h
cold_storage: /mnt/cold
cold_after: 3d
downsampling:
- tenant: shop
  selector: '{job="a"}'
  after: 2d
  interval: 5m
node_gone_after: 90m
memory_limit: 1536MiB
own_telemetry: false
own_telemetry_interval: 1m
log: debug
log_format: json
ingester:
  max_body_bytes: 1MiB
  max_remote_write_bytes: 2MiB
  max_decoded_bytes: 3000000B
  max_in_flight_bytes: 4MiB
  max_in_flight_bytes_per_node: 5MiB
  body_timeout: 1500ms
  request_timeout: 20s
  cors_origins:
  - https://a.example
  - https://b.example
  spread_streams_above: 5MiB
  syslog_offset: -03:30
  max_scrape_bytes: 9MiB
  scrape_buffer_bytes: 11MiB
  scrape_normalize_buckets: true
  ha_replica_label: replica
  ha_cluster_label: pair
  ha_failover_timeout: 45s
  ha_max_clusters: 7
  max_profile_bytes: 6MiB
  max_profile_samples: 1234
  max_profile_stack_depth: 512
  max_profile_label_sets: 77
  profile_timeout: 40s
  otlp:
    strategy: NoTranslation
    promote_resource_attributes:
    - a.b
    - c.d
    promote_all_resource_attributes: true
    ignore_resource_attributes:
    - e.f
    keep_identifying_resource_attributes: true
    promote_scope_metadata: true
    convert_histograms_to_nhcb: true
    derive_instance: always
  limits:
    unnamed:
      rate: 1.0
      burst: 2.5
      max_labels: 3
      max_label_name_bytes: 4B
      max_label_value_bytes: 5B
      max_series: 10
      span_rate: 11.0
      log_rate: 12.0
      profile_rate: 16.0
      retention_class: long
    named:
      rate: 6.0
      burst: 7.0
      max_labels: 8
      max_label_name_bytes: 9B
      max_label_value_bytes: 2KiB
      max_series: 13
      span_rate: 14.0
      log_rate: 15.0
      profile_rate: 17.0
      retention_class: short
    tenants:
      shop:
        rate: 50000.0
        burst: 1000000.0
        max_labels: 256
        max_label_name_bytes: 1KiB
        max_label_value_bytes: 64KiB
        max_series: 0
        span_rate: 0.0
        log_rate: 0.0
        profile_rate: 0.0
        retention_class: ''
querier:
  fsync: interval
  fsync_interval: 200ms
  max_commit_delay: 10ms
  block_cache_bytes: 64MiB
  read_cache_bytes: 8MiB
  log_segment_bytes: 1MiB
  log_keep_segments: 3
  merge_bytes_per_s: 1MiB
  cold_cache_bytes: 1GiB
  cold_timeout: 9s
  cold_delete_delay: 2d
  retention_grace: 2d
  max_cold_read_bytes: 4GiB
  lease: 4s
  grace: 5s
  follower_timeout: 6s
  snapshot_bytes_per_s: 2MiB
  checksum_interval: 9s
  write_timeout: 7s
  max_concurrent_writes: 10
  max_concurrent_queries: 1011
  max_queued_queries: 12
  span_metrics:
    enabled: false
    interval: 30s
    histograms: both
    buckets:
    - 5ms
    - 1s
    graph_buckets:
    - 10ms
    - 2s
    dimensions:
    - http.route
    - k8s.cluster.name
    by_trace_root: true
    count_captures: true
    max_label_sets: 13
proxy:
  max_concurrent_queries: 1
  max_queued_queries: 2
  query_timeout: 30s
  max_samples: 3
  max_series: 4
  max_partial_bytes: 1MiB
  result_cache_bytes: 2MiB
  max_fragments_in_flight: 5
  missing_shard_wait: 500ms
  hedge_after: 0s
  lookback_delta: 90m
  default_subquery_step: 15s
  slow_query: 1500ms
  experimental_functions: false
  delayed_name_removal: true
  start_timestamps: true
  enable_admin_api: true
  cors_origins:
  - https://c.example
  source_links:
  - service: shop
    build_path_prefix: /opt/shop
  entity_definitions: /etc/tricord/entities.yaml
  rpc_id_attribute: rpc.id
  max_snapshots: 7
  max_snapshot_bytes: 3GiB
  sql_max_rows: 7000
  sql_max_spill_bytes: 2GiB
rules:
  enabled: false
  evaluation_interval: 30s
  query_offset: 5s
  resend_delay: 2m
  max_concurrent_evaluations: 9
  catch_up: 6h
  parquet_location: /srv/exports
  max_table_bytes: 3GiB
  incidents: true
  hints: false
  log_lines: 7
  services:
  - service: shop
    owner: Shop, and bank
  inspection_interval: 30s
  incident_notifications: warning
operator:
  enabled: true
  kubeconfig: /etc/tricord/kubeconfig
  tenant: shop
  namespaces:
  - shop
  namespace_selector: team=shop
  selector: release=monitoring
  secret_namespaces:
  - shop
  file_namespaces:
  - monitoring
  files:
  - /etc/tricord/token
metadata_service:
  node_lease: 3s
  rule_lease: 8s
  settle: 2s
  calm_after: 1m
  demotion_latency: 200ms
  demotion_backoff: 7s
  heartbeat_interval: 300ms
  election_timeout: 1500ms
  finalize_after: 7d

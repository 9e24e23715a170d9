# A single Loki process with local storage, raised limits and no result cache.
# grafana.py substitutes the variables.
auth_enabled: false
server: {http_listen_address: 127.0.0.1, http_listen_port: $port, grpc_listen_address: 127.0.0.1,
  grpc_listen_port: $grpc, log_level: warn, grpc_server_max_recv_msg_size: 104857600,
  grpc_server_max_send_msg_size: 104857600}
common:
  instance_addr: 127.0.0.1
  path_prefix: $dir
  replication_factor: 1
  ring: {kvstore: {store: inmemory}}
  storage: {filesystem: {chunks_directory: $dir/chunks, rules_directory: $dir/rules}}
schema_config:
  configs:
    - {from: 2020-01-01, store: tsdb, object_store: filesystem, schema: v13, index: {prefix: index_, period: 24h}}
storage_config: {use_thanos_objstore: false, filesystem: {directory: $dir/chunks}}
ingester: {max_chunk_age: 8h, wal: {flush_on_shutdown: true}}
query_range: {cache_results: false}
limits_config:
  reject_old_samples: false
  ingestion_rate_mb: 10000
  ingestion_burst_size_mb: 10000
  per_stream_rate_limit: 10GB
  per_stream_rate_limit_burst: 10GB
  max_global_streams_per_user: 0
  max_query_series: 100000
  max_entries_limit_per_query: 10000
  query_timeout: 5m
analytics: {reporting_enabled: false}

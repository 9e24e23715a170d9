# A single Tempo process with local storage and raised limits. Blocks are completed soon after the last span.
# grafana.py substitutes the variables.
server: {http_listen_address: 127.0.0.1, http_listen_port: $port, grpc_listen_address: 127.0.0.1,
  grpc_listen_port: $grpc, log_level: warn}
distributor: {receivers: {otlp: {protocols: {http: {endpoint: '127.0.0.1:$otlp'}}}}}
live_store:
  wal: {path: $dir/live, ingestion_time_range_slack: 2400h}
  shutdown_marker_dir: $dir/marker
  max_block_duration: 30s
storage:
  trace:
    backend: local
    wal: {path: $dir/wal, ingestion_time_range_slack: 2400h}
    local: {path: $dir/blocks}
overrides:
  defaults:
    ingestion: {rate_limit_bytes: 10000000000, burst_size_bytes: 10000000000, max_traces_per_user: 0}
    global: {max_bytes_per_trace: 0}
usage_report: {reporting_enabled: false}

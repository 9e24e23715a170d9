# The settings that both Collectors share. The queue is on disk, and a full queue pauses the receiver instead of dropping records.
extensions:
  file_storage:
    directory: /var/lib/otelcol
    compaction: {on_rebound: true, directory: /var/lib/otelcol, cleanup_on_start: true}

processors:
  memory_limiter: {check_interval: 1s, limit_percentage: 80, spike_limit_percentage: 20}

exporters:
  otlp_http:
    endpoint: ${env:TRICORD_ENDPOINT}
    headers:
      Authorization: ${env:TRICORD_AUTHORIZATION:-}
    tls:
      ca_pem: ${env:TRICORD_CA:-}
    timeout: 30s
    retry_on_failure: {initial_interval: 1s, max_elapsed_time: 0}
    sending_queue:
      storage: file_storage
      block_on_overflow: true
      sizer: bytes
      queue_size: 268435456
      batch: {flush_timeout: 1s, sizer: bytes, min_size: 1048576, max_size: 4194304}

service:
  extensions: [file_storage]

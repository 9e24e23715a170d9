//! Configuration of the servers in the log benchmark. All of them receive Loki push requests.

use std::path::{Path, PathBuf};

use crate::comparison::peer::{ServerSpec, ServerVendor, grafana_args, victoria_args};

/// Returns the specs of Tricord, VictoriaLogs and Loki, given their binaries.
pub(crate) fn server_specs([tricord, victoria_logs, loki]: [PathBuf; 3]) -> [ServerSpec; 3] {
    [
        ServerSpec::tricord(tricord, (0, "/loki/api/v1/push")),
        ServerSpec {
            vendor: ServerVendor::Victoria,
            name: "VictoriaLogs",
            binary: victoria_logs,
            // By default, VictoriaLogs stores the fields of JSON lines instead of the original lines.
            args: |data_dir, port| {
                Ok([victoria_args(data_dir, port), vec!["-loki.disableMessageParsing".to_owned()]].concat())
            },
            ingest_endpoint: (0, "/insert/loki/api/v1/push"),
            flush: None,
            storage_subdir: "",
        },
        ServerSpec {
            vendor: ServerVendor::Grafana,
            name: "Loki",
            binary: loki,
            args: |data_dir, port| grafana_args(data_dir, &loki_config(data_dir, port)),
            ingest_endpoint: (0, "/loki/api/v1/push"),
            flush: Some(("/flush", "loki_ingester_memory_chunks 0")),
            // Count only chunks and index. The other directories hold caches and a WAL of already flushed
            // data.
            storage_subdir: "chunks",
        },
    ]
}

/// Returns the configuration for a single Loki process with local storage, raised limits and no result cache.
fn loki_config(data_dir: &Path, port: u16) -> String {
    let (dir, grpc) = (data_dir.display(), port + 1);
    format!(
        "auth_enabled: false
server: {{http_listen_address: 127.0.0.1, http_listen_port: {port}, grpc_listen_address: 127.0.0.1,
  grpc_listen_port: {grpc}, log_level: warn, grpc_server_max_recv_msg_size: 104857600,
  grpc_server_max_send_msg_size: 104857600}}
common:
  instance_addr: 127.0.0.1
  path_prefix: {dir}
  replication_factor: 1
  ring: {{kvstore: {{store: inmemory}}}}
  storage: {{filesystem: {{chunks_directory: {dir}/chunks, rules_directory: {dir}/rules}}}}
schema_config:
  configs:
    - {{from: 2020-01-01, store: tsdb, object_store: filesystem, schema: v13, index: {{prefix: index_, period: 24h}}}}
storage_config: {{use_thanos_objstore: false, filesystem: {{directory: {dir}/chunks}}}}
ingester: {{max_chunk_age: 8h, wal: {{flush_on_shutdown: true}}}}
query_range: {{cache_results: false}}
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
analytics: {{reporting_enabled: false}}
"
    )
}

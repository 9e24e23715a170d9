//! Configuration of the servers in the trace benchmark. All of them receive OTLP over HTTP.

use std::path::{Path, PathBuf};

use crate::comparison::peer::{ServerSpec, ServerVendor, grafana_args, victoria_args};

/// Offset of the OTLP HTTP port from the base port, for both Tricord and Tempo.
const OTLP_PORT_OFFSET: u16 = 3;

/// Returns the specs of Tricord, VictoriaTraces and Tempo, given their binaries.
pub(crate) fn server_specs([tricord, victoria_traces, tempo]: [PathBuf; 3]) -> [ServerSpec; 3] {
    [
        // Exclude the WAL from disk usage. It keeps spans for about a minute, until span metrics are derived
        // from them.
        ServerSpec {
            storage_subdir: "store/rocks",
            ..ServerSpec::tricord(tricord, (OTLP_PORT_OFFSET, "/v1/traces"))
        },
        ServerSpec {
            vendor: ServerVendor::Victoria,
            name: "VictoriaTraces",
            binary: victoria_traces,
            args: |data_dir, port| Ok(victoria_args(data_dir, port)),
            ingest_endpoint: (0, "/insert/opentelemetry/v1/traces"),
            flush: None,
            storage_subdir: "",
        },
        ServerSpec {
            vendor: ServerVendor::Grafana,
            name: "Tempo",
            binary: tempo,
            args: |data_dir, port| grafana_args(data_dir, &tempo_config(data_dir, port)),
            ingest_endpoint: (OTLP_PORT_OFFSET, "/v1/traces"),
            flush: None,
            storage_subdir: "",
        },
    ]
}

/// Returns the configuration for a single Tempo process with local storage and raised limits. Blocks are
/// completed soon after the last span.
fn tempo_config(data_dir: &Path, port: u16) -> String {
    let (dir, grpc, otlp) = (data_dir.display(), port + 1, port + OTLP_PORT_OFFSET);
    format!(
        "server: {{http_listen_address: 127.0.0.1, http_listen_port: {port}, grpc_listen_address: 127.0.0.1,
  grpc_listen_port: {grpc}, log_level: warn}}
distributor: {{receivers: {{otlp: {{protocols: {{http: {{endpoint: '127.0.0.1:{otlp}'}}}}}}}}}}
live_store:
  wal: {{path: {dir}/live, ingestion_time_range_slack: 2400h}}
  shutdown_marker_dir: {dir}/marker
  max_block_duration: 30s
storage:
  trace:
    backend: local
    wal: {{path: {dir}/wal, ingestion_time_range_slack: 2400h}}
    local: {{path: {dir}/blocks}}
overrides:
  defaults:
    ingestion: {{rate_limit_bytes: 10000000000, burst_size_bytes: 10000000000, max_traces_per_user: 0}}
    global: {{max_bytes_per_trace: 0}}
usage_report: {{reporting_enabled: false}}
"
    )
}

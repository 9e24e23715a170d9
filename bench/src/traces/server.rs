//! Configuration of the servers in the trace benchmark. All of them receive OTLP over HTTP.

use std::path::{Path, PathBuf};

use crate::comparison::peer::{Recipe, Role, grafana, victoria};

/// Offset of the OTLP HTTP port from the base port, for both Tricord and Tempo.
const OTLP: u16 = 3;

/// Returns the specs of Tricord, VictoriaTraces and Tempo, given their binaries.
pub(crate) fn recipes([tricord, victoria_traces, tempo]: [PathBuf; 3]) -> [Recipe; 3] {
    [
        // Exclude the WAL from disk usage. It keeps spans for about a minute, until span metrics are derived
        // from them.
        Recipe { kept: "store/rocks", ..Recipe::tricord(tricord, (OTLP, "/v1/traces")) },
        Recipe {
            role: Role::Victoria,
            name: "VictoriaTraces",
            program: victoria_traces,
            args: |data, port| Ok(victoria(data, port)),
            door: (0, "/insert/opentelemetry/v1/traces"),
            flush: None,
            kept: "",
        },
        Recipe {
            role: Role::Grafana,
            name: "Tempo",
            program: tempo,
            args: |data, port| grafana(data, &tempo_config(data, port)),
            door: (OTLP, "/v1/traces"),
            flush: None,
            kept: "",
        },
    ]
}

/// Returns the configuration for a single Tempo process with local storage and raised limits. Blocks are
/// completed soon after the last span.
fn tempo_config(data: &Path, port: u16) -> String {
    let (folder, grpc, otlp) = (data.display(), port + 1, port + OTLP);
    format!(
        "server: {{http_listen_address: 127.0.0.1, http_listen_port: {port}, grpc_listen_address: 127.0.0.1,
  grpc_listen_port: {grpc}, log_level: warn}}
distributor: {{receivers: {{otlp: {{protocols: {{http: {{endpoint: '127.0.0.1:{otlp}'}}}}}}}}}}
live_store:
  wal: {{path: {folder}/live, ingestion_time_range_slack: 2400h}}
  shutdown_marker_dir: {folder}/marker
  max_block_duration: 30s
storage:
  trace:
    backend: local
    wal: {{path: {folder}/wal, ingestion_time_range_slack: 2400h}}
    local: {{path: {folder}/blocks}}
overrides:
  defaults:
    ingestion: {{rate_limit_bytes: 10000000000, burst_size_bytes: 10000000000, max_traces_per_user: 0}}
    global: {{max_bytes_per_trace: 0}}
usage_report: {{reporting_enabled: false}}
"
    )
}

//! Writes Tricord's own metrics, traces and logs to a dedicated tenant through the ordinary write path. A
//! process without the ingester role creates a stateless ingester for this purpose.

use std::sync::Arc;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use tricord_ingester::Ingester;
use tricord_metadata_client::Cluster;
use tricord_model::Tenant;
use tricord_runtime::Metrics;
use tricord_telemetry::SelfMonitoringSink;
use tricord_telemetry::Source;

use crate::server::process::Process;

struct Sink {
    ingester: Arc<Ingester>,
    tenant: Tenant,
}

#[async_trait::async_trait]
impl SelfMonitoringSink for Sink {
    async fn write_metrics(&self, exposition: String) {
        if let Err(error) = self.ingester.import_text(&self.tenant, &exposition).await {
            // Counters are cumulative, so a failed write loses only one sample per series.
            tracing::debug!(%error, "own metrics were not written");
        }
    }

    async fn write_spans(&self, request: ExportTraceServiceRequest) {
        if let Err(error) = self.ingester.export_traces(&self.tenant, request.encode_to_vec().into()).await {
            tracing::debug!(%error, "own spans were not written");
        }
    }

    async fn write_lines(&self, request: ExportLogsServiceRequest) -> bool {
        let written = self.ingester.export_logs(&self.tenant, request.encode_to_vec().into()).await;
        let Err(error) = written else { return true };
        tracing::debug!(%error, "own log lines were not written");
        !error.retryable()
    }
}

/// Creates an ingester for the process's own writes. Its metrics are not exported, because they would look
/// like client traffic.
pub(crate) fn own_ingester(process: &Process, cluster: Cluster) -> Arc<Ingester> {
    let deps = tricord_ingester::Deps {
        cluster,
        metrics: Metrics::new(),
        memory: process.memory.clone(),
        scheduler: process.scheduler.clone(),
    };
    Ingester::internal(process.settings.ingester.clone(), deps)
}

/// Writes self-monitoring data until shutdown, if `own_telemetry` is enabled.
pub(crate) fn start(process: &mut Process, role: &str, instance: String, ingester: Arc<Ingester>) {
    if !process.settings.own_telemetry {
        return;
    }
    let service = if role == "all" { "tricord".to_owned() } else { format!("tricord-{role}") };
    let interval = process.settings.own_telemetry_interval.into();
    let source = Source { service, role: role.to_owned(), instance };
    let sink = Arc::new(Sink { ingester, tenant: Tenant::own() });
    let (metrics, collected) = (process.metrics.clone(), process.collected.clone());
    let front = process.front.clone();
    process.on_front(async move {
        tricord_telemetry::run_self_monitoring(metrics, collected, source, sink, interval, front).await;
        Ok(())
    });
}

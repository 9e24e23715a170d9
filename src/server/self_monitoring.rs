//! Writes Tricord's own metrics, traces and logs to a dedicated tenant through the ordinary write path. A
//! process without the ingester role creates a stateless ingester for this purpose.

use std::sync::Arc;

use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use prost::Message;
use tricord_ingester::Ingester;
use tricord_metadata_client::ClusterHandle;
use tricord_model::Tenant;
use tricord_runtime::Metrics;
use tricord_telemetry::ProcessIdentity;
use tricord_telemetry::SelfMonitoringSink;

use crate::server::process::ProcessContext;

struct IngesterSink {
    ingester: Arc<Ingester>,
    tenant: Tenant,
}

#[async_trait::async_trait]
impl SelfMonitoringSink for IngesterSink {
    async fn write_metrics(&self, exposition: String) {
        if let Err(error) = self.ingester.import_text(&self.tenant, &exposition).await {
            // Counters are cumulative, so a failed write loses only one sample per series.
            tracing::debug!(%error, "cannot write self-monitoring metrics");
        }
    }

    async fn write_spans(&self, request: ExportTraceServiceRequest) {
        if let Err(error) = self.ingester.export_traces(&self.tenant, request.encode_to_vec().into()).await {
            tracing::debug!(%error, "cannot write self-monitoring spans");
        }
    }

    async fn write_lines(&self, request: ExportLogsServiceRequest) -> bool {
        let result = self.ingester.export_logs(&self.tenant, request.encode_to_vec().into()).await;
        let Err(error) = result else { return true };
        tracing::debug!(%error, "cannot write self-monitoring logs");
        !error.retryable()
    }
}

/// Creates an ingester for the process's own writes. Its metrics are not exported, because they would look
/// like client traffic.
pub(crate) fn internal_ingester(process: &ProcessContext, cluster: ClusterHandle) -> Arc<Ingester> {
    let deps = tricord_ingester::IngesterDeps {
        cluster,
        metrics: Metrics::new(),
        memory: process.memory.clone(),
        scheduler: process.scheduler.clone(),
    };
    Ingester::new_internal(process.settings.ingester.clone(), deps)
}

/// Writes self-monitoring data until shutdown, if `own_telemetry` is enabled.
pub(crate) fn start(process: &mut ProcessContext, role: &str, instance: String, ingester: Arc<Ingester>) {
    if !process.settings.own_telemetry {
        return;
    }
    let service = if role == "all" { "tricord".to_owned() } else { format!("tricord-{role}") };
    let interval = process.settings.own_telemetry_interval.into();
    let identity = ProcessIdentity { service, role: role.to_owned(), instance };
    let sink = Arc::new(IngesterSink { ingester, tenant: Tenant::self_monitoring() });
    let metrics = process.metrics.clone();
    let buffers = process.telemetry_buffers.clone();
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tricord_telemetry::run_self_monitoring(metrics, buffers, identity, sink, interval, shutdown).await;
        Ok(())
    });
}

//! The engine's client for a remote member of any kind, with its timeout, metrics and log messages.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::Histogram;
use reqwest::Url;
use tricord_engine::ClusterName;
use tricord_engine::federation::{MemberClient, MemberError, MemberKind, MemberRequest, MemberResponse};
use tricord_foreign_backends::{BackendKind, BackendOptions};
use tricord_http_client::HttpClient;
use tricord_model::HumanDuration;
use tricord_runtime::{LogLimiter, Metrics, latency_histogram};

use crate::endpoint::HealthProbe;
use crate::transport::{MemberTransport, tenant_headers};
use crate::{foreign, native};

/// The timeout of a health check, unless the member's own timeout is shorter.
const MAX_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The share of a query's remaining time that a member may use. The rest is for returning a partial result.
const MAX_DEADLINE_SHARE: f64 = 0.9;
/// Minimum interval between warnings about one member.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The validated settings of a remote member.
#[derive(Debug)]
pub(crate) struct RemoteSettings {
    pub(crate) urls: Vec<Url>,
    pub(crate) http: HttpClient,
    pub(crate) timeout: Duration,
    pub(crate) pushdown: bool,
    pub(crate) query_end_cutoff: Option<HumanDuration>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RequestLabels {
    member: String,
    /// `ok`, `partial`, `unavailable` or `rejected`.
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLabels {
    member: String,
}

#[derive(Debug)]
pub(crate) struct RemoteMember {
    name: ClusterName,
    /// `None` for a Tricord member.
    backend: Option<BackendOptions>,
    transport: MemberTransport,
    timeout: Duration,
    requests: Family<RequestLabels, Counter>,
    latency: Histogram,
    log_limiter: LogLimiter,
}

impl RemoteMember {
    /// Creates the client and starts its health checks, which name `probe_tenant`.
    pub(crate) fn start(
        name: ClusterName,
        kind: MemberKind,
        RemoteSettings { urls, http, timeout, pushdown, query_end_cutoff }: RemoteSettings,
        probe_tenant: &str,
        metrics: &Metrics,
    ) -> Self {
        let (backend_kind, path) = match kind {
            MemberKind::Tricord => (None, "/api/v1/status/buildinfo"),
            MemberKind::Prometheus => (Some(BackendKind::Prometheus), "/api/v1/status/buildinfo"),
            MemberKind::Loki => (Some(BackendKind::Loki), "/loki/api/v1/status/buildinfo"),
            MemberKind::Tempo => (Some(BackendKind::Tempo), "/api/echo"),
        };
        let headers = tenant_headers(probe_tenant);
        let probe = HealthProbe { http, path, headers, timeout: timeout.min(MAX_PROBE_TIMEOUT) };
        let latencies = metrics.family_with::<MemberLabels, Histogram>(
            "tricord_proxy_federation_request_seconds",
            "Latency of one fragment on one federation member, including failover",
            latency_histogram,
        );
        let latency = latencies.get_or_create(&MemberLabels { member: name.to_string() }).clone();
        Self {
            name,
            backend: backend_kind.map(|kind| BackendOptions { kind, pushdown, query_end_cutoff }),
            transport: MemberTransport::start(urls, probe),
            timeout,
            requests: metrics.family(
                "tricord_proxy_federation_requests_total",
                "Fragments sent to federation members, by member and outcome",
            ),
            latency,
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }

    async fn execute_with_timeout(&self, request: MemberRequest) -> Result<MemberResponse, MemberError> {
        let started = Instant::now();
        let timeout =
            self.timeout.min(request.deadline.saturating_duration_since(started).mul_f64(MAX_DEADLINE_SHARE));
        let call = async {
            match self.backend {
                None => native::execute(&self.transport, &request, timeout).await,
                Some(options) => foreign::execute(&self.transport, options, &request, timeout).await,
            }
        };
        let mut result = tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| {
            self.transport.request_probes();
            Err(MemberError::Unavailable(format!("timeout after {} ms", timeout.as_millis())))
        });
        let latency = started.elapsed();
        if let Ok(response) = &mut result {
            response.calls.iter_mut().for_each(|call| call.latency_micros = latency.as_micros() as u64);
        }
        self.record(&result, latency);
        result
    }

    fn record(&self, result: &Result<MemberResponse, MemberError>, latency: Duration) {
        let outcome = match result {
            Ok(response) if response.is_incomplete || !response.missing.is_empty() => "partial",
            Ok(_) => "ok",
            Err(MemberError::Unavailable(_)) => "unavailable",
            Err(MemberError::Query(_)) => "rejected",
        };
        self.requests.get_or_create(&RequestLabels { member: self.name.to_string(), outcome }).inc();
        self.latency.observe(latency.as_secs_f64());
        if let Err(MemberError::Unavailable(reason)) = result
            && let Some(suppressed) = self.log_limiter.should_log()
        {
            tracing::warn!(member = %self.name, %reason, suppressed, "federation member is unavailable");
        }
    }
}

impl MemberClient for RemoteMember {
    fn execute(&self, request: MemberRequest) -> BoxFuture<'_, Result<MemberResponse, MemberError>> {
        Box::pin(self.execute_with_timeout(request))
    }

    fn is_healthy(&self) -> bool {
        self.transport.is_healthy()
    }
}

//! One address of a member, and its health check.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, StatusCode};
use reqwest::Url;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};
use tricord_http_client::{HttpClient, read_body};

/// Interval between the health checks of a healthy address. They also keep a connection open.
const HEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between the health checks of an unhealthy address, and the minimum for any address.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PROBE_RESPONSE_BYTES: usize = 64 << 10;

/// The result of the last health check, in the order in which addresses are tried. Only health checks change
/// it, so that one tenant's expensive query cannot make a member unavailable to the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Health {
    Healthy,
    /// The check failed quickly. Trying the address costs little, and detects its recovery immediately.
    Failing,
    /// The check timed out. Requests skip the address.
    Unresponsive,
}

/// The request with which an address is checked.
#[derive(Clone)]
pub(crate) struct HealthProbe {
    pub(crate) http: HttpClient,
    pub(crate) path: &'static str,
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Duration,
}

/// An address of a member.
#[derive(Debug)]
pub(crate) struct Endpoint {
    base: Url,
    health: watch::Sender<Health>,
    probe_requested: Notify,
}

impl Endpoint {
    pub(crate) fn new(base: Url) -> Self {
        Self { base, health: watch::channel(Health::Healthy).0, probe_requested: Notify::new() }
    }

    /// Returns the URL of `path`, which may have a query string.
    pub(crate) fn url(&self, path: &str) -> Result<Url, String> {
        let (base, path) = (self.base.as_str().trim_end_matches('/'), path.trim_start_matches('/'));
        Url::parse(&format!("{base}/{path}")).map_err(|error| format!("invalid request URL: {error}"))
    }

    /// Returns the base URL, which contains no credentials.
    pub(crate) fn base(&self) -> &str {
        self.base.as_str()
    }

    pub(crate) fn health(&self) -> Health {
        *self.health.borrow()
    }

    /// Returns when a health check has timed out.
    pub(crate) async fn wait_until_unresponsive(&self) {
        let mut health = self.health.subscribe();
        // The sender outlives the receiver, so this cannot fail.
        let _ = health.wait_for(|health| *health == Health::Unresponsive).await;
    }

    /// Runs the next health check early.
    pub(crate) fn request_probe(&self) {
        self.probe_requested.notify_one();
    }

    /// Checks the address until the task is aborted.
    pub(crate) async fn run_probes(self: Arc<Self>, probe: HealthProbe) {
        loop {
            let health = match timeout(probe.timeout, self.check(&probe)).await {
                Ok(Some(status)) if !status.is_server_error() && !is_auth_failure(status) => Health::Healthy,
                Ok(_) => Health::Failing,
                Err(_) => Health::Unresponsive,
            };
            self.health.send_replace(health);
            sleep(MIN_PROBE_INTERVAL).await;
            if health == Health::Healthy {
                let _ = timeout(HEALTHY_PROBE_INTERVAL, self.probe_requested.notified()).await;
            }
        }
    }

    async fn check(&self, probe: &HealthProbe) -> Option<StatusCode> {
        let url = self.url(probe.path).ok()?;
        let response = probe.http.get(&url, probe.headers.clone()).await.ok()?;
        let status = response.status();
        // The connection can be reused only after the body has been read.
        let _ = read_body(response, MAX_PROBE_RESPONSE_BYTES).await;
        Some(status)
    }
}

pub(crate) fn is_auth_failure(status: StatusCode) -> bool {
    status == StatusCode::UNAUTHORIZED || status == StatusCode::FORBIDDEN
}

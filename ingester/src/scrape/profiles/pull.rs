//! Fetches one profile from a target, and writes it through the write path of uploads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};
use tricord_model::{Labels, METRIC_NAME};
use tricord_profile::{ProfileId, SERVICE_LABEL};
use tricord_scrape_targets::{PprofEndpoint, PprofMode};

use super::OwnedTarget;
use crate::decode::profiles::params::{SampleSelection, UploadParams};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::receive::{body, write_pulled_profile};
use crate::scrape::target_loop::time_until;
use crate::scrape::writer::ScrapeWriter;

/// Timeout for a response, in addition to the duration of the profile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The labels that name the service of a series in the resource catalog, in order of precedence. A `service_name`
/// that repeats one of them does not change how the catalog resolves the labels.
const SERVICE_NAME_LABELS: [&str; 5] = [SERVICE_LABEL, "service", "app", "app_kubernetes_io_name", "job"];

/// One request to one endpoint of a target.
pub(super) struct ProfilePull {
    pub(super) writer: Arc<ScrapeWriter>,
    pub(super) target: Arc<OwnedTarget>,
    pub(super) endpoint: &'static PprofEndpoint,
    /// The time of the request and of the profile, in Unix milliseconds.
    pub(super) start_ms: i64,
    pub(super) cpu_lock: Arc<Mutex<()>>,
    pub(super) write_permits: Arc<Semaphore>,
}

impl ProfilePull {
    /// Pulls the profile at its start time, and records the result in the metrics and the target's status.
    pub(super) async fn run(self) {
        sleep(time_until(self.start_ms)).await;
        let result = self.pull().await;

        self.writer.metrics.profile_pulls.inc();
        self.writer.metrics.failed_profile_pulls.inc_by(result.is_err().into());

        let mut errors = self.target.scrape.status.profile_errors.lock();
        match result {
            Ok(()) => errors.remove(self.endpoint.path),
            Err(error) => {
                let url = self.target.settings.endpoint_url(self.endpoint);
                errors.insert(self.endpoint.path, format!("cannot pull the profile {url}: {error}"))
            }
        };
    }

    async fn pull(&self) -> Result<(), String> {
        let ingester = &self.writer.ingester;
        let mut reservation = ingester.in_flight.begin();

        let limit = self.target.settings.duration(self.endpoint.mode) + RESPONSE_TIMEOUT;
        let fetched = timeout(limit, self.fetch(limit, &mut reservation)).await;
        let (body, _permit) = fetched.map_err(|_| format!("timeout after {limit:?}"))??;

        // The future is boxed, so that a pull uses little memory while it waits for the target.
        let write =
            write_pulled_profile(ingester, &self.writer.tenant, body, reservation, self.upload_params());
        Box::pin(write).await.map_err(|error| error.to_string())
    }

    /// Returns the response, and the permit to process it.
    async fn fetch(
        &self,
        limit: Duration,
        reservation: &mut InFlightReservation,
    ) -> Result<(Bytes, SemaphorePermit<'_>), String> {
        let _cpu_guard = match self.endpoint.mode {
            PprofMode::Cpu => Some(self.cpu_lock.lock().await),
            PprofMode::Delta | PprofMode::Level => None,
        };

        let url = self.target.settings.endpoint_url(self.endpoint);
        let response =
            self.target.scrape.client.get(&url, HeaderMap::new()).await.map_err(|error| error.0)?;
        if response.status() != http::StatusCode::OK {
            return Err(format!("server returned HTTP status {}", response.status()));
        }

        let permit = self.write_permits.acquire().await.map_err(|error| error.to_string())?;
        let limits = self.writer.ingester.config().profile_limits();
        let content = axum::body::Body::new(http::Response::from(response).into_body());
        match body::read(content, limits.max_bytes, limit, reservation).await {
            Ok(bytes) => Ok((bytes, permit)),
            Err(Error::TooLarge(_)) => Err(limits.size_error().to_string()),
            Err(error) => Err(error.to_string().replace("request body", "response body")),
        }
    }

    fn upload_params(&self) -> UploadParams {
        let target_labels = &self.target.scrape.status.target.labels;
        let service = SERVICE_NAME_LABELS.iter().find_map(|name| target_labels.get(*name));
        let pairs = target_labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let labels = Labels::from_pairs(pairs)
            .to_builder()
            .set(METRIC_NAME, self.endpoint.stored_name)
            .set(SERVICE_LABEL, service.map_or("", String::as_str))
            .finish();

        // If two scrapers pull the same profile during a handover, the second write counts as a retry.
        let id =
            ProfileId::from_content(&[self.endpoint.path.as_bytes(), self.start_ms.to_le_bytes().as_slice()]);
        let selection = match self.endpoint.mode {
            PprofMode::Cpu => SampleSelection::All,
            PprofMode::Delta => SampleSelection::Differences,
            PprofMode::Level => SampleSelection::Levels,
        };

        let start_ns = self.start_ms.saturating_mul(1_000_000);
        UploadParams {
            client_id: id.to_string(),
            from_ns: Some(start_ns),
            selection,
            ..UploadParams::new(labels, start_ns)
        }
    }
}

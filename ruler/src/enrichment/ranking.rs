//! Runs root cause analyses in the background. An analysis can take seconds, so no alert waits for one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tricord_api::types::causes::omit_quoted_text;
use tricord_api::types::incidents::QUOTE_TTL;
use tricord_model::Tenant;
use tricord_model::time_units::MINUTE_MS;
use tricord_runtime::{Shutdown, TenantSemaphore};

use super::lookup_cache::LookupCache;
use crate::backend::CorrelationBackend;
use crate::incidents::{RankedCause, ServiceId};

/// Timeout of an analysis, including the wait for a permit. This also bounds the number of waiting analyses.
const ANALYSIS_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum interval between two analyses of one service.
const ANALYSIS_TTL: Duration = ANALYSIS_TIMEOUT;
const ANALYSIS_TTL_MS: i64 = ANALYSIS_TTL.as_millis() as i64;
/// How long the result of an analysis describes the current state. This is the length of its window.
const MAX_ANALYSIS_AGE_MS: i64 = 5 * MINUTE_MS;
const MAX_CONCURRENT_ANALYSES: usize = 2;
const MAX_CACHED_ANALYSES: usize = 1000;
/// Maximum number of analyses that one batch of alerts starts.
const MAX_STARTED_ANALYSES: usize = 20;

struct Analysis {
    time_ms: i64,
    finished: Instant,
    /// `None` if the analysis was inconclusive.
    cause: Option<RankedCause>,
}

/// The latest root cause analysis of each service.
pub(super) struct CauseRankings {
    backend: Arc<dyn CorrelationBackend>,
    cache: LookupCache<(Vec<Tenant>, ServiceId), Analysis>,
    permits: Arc<TenantSemaphore>,
    /// Whether summaries keep the text that they quote from logs and spans.
    includes_quotes: bool,
}

impl CauseRankings {
    pub(super) fn new(
        backend: Arc<dyn CorrelationBackend>,
        includes_quotes: bool,
        shutdown: Shutdown,
    ) -> Self {
        Self {
            backend,
            cache: LookupCache::new(ANALYSIS_TTL, MAX_CACHED_ANALYSES, shutdown),
            permits: Arc::new(TenantSemaphore::new(MAX_CONCURRENT_ANALYSES)),
            includes_quotes,
        }
    }

    /// Returns the cause that the latest finished analysis found, unless the analysis is outdated at `time_ms`, or
    /// describes an earlier fault than the alert whose analyses begin at `alert_start_ms`.
    pub(super) fn latest(
        &self,
        tenants: &[Tenant],
        service: ServiceId,
        time_ms: i64,
        alert_start_ms: i64,
    ) -> Option<RankedCause> {
        let current_since_ms = time_ms.saturating_sub(MAX_ANALYSIS_AGE_MS);
        let own_since_ms = alert_start_ms.saturating_sub(ANALYSIS_TTL_MS);
        let since_ms = current_since_ms.max(own_since_ms);

        let analysis = self.cache.latest(&(tenants.to_vec(), service))?;
        let mut cause = analysis.cause.clone().filter(|_| analysis.time_ms >= since_ms)?;
        if !self.includes_quotes || analysis.finished.elapsed() > QUOTE_TTL {
            cause.summary = omit_quoted_text(&cause.summary);
        }
        Some(cause)
    }

    /// Returns whether an analysis of the service is running.
    pub(super) fn is_analyzing(&self, tenants: &[Tenant], service: ServiceId) -> bool {
        self.cache.is_running(&(tenants.to_vec(), service))
    }

    /// Starts an analysis of the present for each service that has no recent one.
    pub(super) fn refresh(&self, tenants: &[Tenant], services: BTreeSet<ServiceId>, now_ms: i64) {
        self.refresh_at(tenants, services.into_iter().map(|service| (service, now_ms)));
    }

    /// Like [`Self::refresh`], with a time for each service. An analysis of the same time is not repeated.
    pub(super) fn refresh_at(
        &self,
        tenants: &[Tenant],
        services: impl IntoIterator<Item = (ServiceId, i64)>,
    ) {
        let keys = services.into_iter().map(|(service, time_ms)| ((tenants.to_vec(), service), time_ms));
        let due = keys.filter(|(key, time_ms)| {
            !self.cache.is_fresh(key) && self.cache.latest(key).is_none_or(|done| done.time_ms != *time_ms)
        });

        for (key, time_ms) in due.take(MAX_STARTED_ANALYSES) {
            let backend = Arc::clone(&self.backend);
            let permits = Arc::clone(&self.permits);
            let (tenants, service) = key.clone();
            let analyze = async move {
                let _permit = permits.acquire(tenants.first()?).await?;
                match backend.find_cause(&tenants, &service, time_ms).await {
                    Ok(cause) => Some(Analysis { time_ms, finished: Instant::now(), cause }),
                    Err(error) => {
                        tracing::debug!(%service, %error, "root cause analysis for an alert failed");
                        None
                    }
                }
            };
            self.cache.refresh(&key, || async move { timeout(ANALYSIS_TIMEOUT, analyze).await.ok()? });
        }
    }
}

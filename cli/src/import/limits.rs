//! The tenant's retention and limits, which are checked before an import starts.

use tricord_api::routes::admin;

use crate::client::ApiClient;
use crate::progress::print_message;
use crate::server_checks;

/// Large enough to amortize the cost of a request, and below the default `burst`.
const MAX_REQUEST_SAMPLES: u64 = 100_000;

/// The relevant fields of the usage API. The default has no limits.
#[derive(Debug, Default)]
pub(super) struct ServerLimits {
    series: u64,
    rate: u64,
    burst: u64,
    max_series: u64,
    retention_ms: Option<i64>,
    size_cutoff_ms: Option<i64>,
}

impl ServerLimits {
    /// A failure is only a warning, because an ingester's URL or a write-only token is enough to import.
    pub(super) async fn fetch(server: &ApiClient) -> Self {
        match server_checks::fetch_data(server, admin::USAGE.request(&())).await {
            Ok(usage) => Self {
                series: usage.series,
                rate: usage.limits.rate.unwrap_or(0),
                burst: usage.limits.burst.unwrap_or(0),
                max_series: usage.limits.max_series.unwrap_or(0),
                retention_ms: usage.retention.period_ms,
                size_cutoff_ms: usage.retention.size_cutoff_ms,
            },
            Err(error) => {
                print_message(&format!("cannot check the retention and limits: {error:#}"));
                Self::default()
            }
        }
    }

    pub(super) fn oldest_writable_ms(&self, now_ms: i64) -> Option<i64> {
        let period_ms = self.retention_ms.filter(|period_ms| *period_ms > 0);
        let max_age_ms = period_ms.map(server_checks::max_writable_age_ms);
        max_age_ms.map(|age_ms| now_ms.saturating_sub(age_ms)).max(self.size_cutoff_ms)
    }

    pub(super) fn max_request_samples(&self) -> u64 {
        if self.rate > 0 { self.burst.clamp(1, MAX_REQUEST_SAMPLES) } else { MAX_REQUEST_SAMPLES }
    }

    /// `source_series` is only an estimate: some may be active already, or never at the same time.
    pub(super) fn warn_about_limits(&self, source_series: Option<u64>) {
        let Self { rate, max_series, series: active, .. } = self;
        if *rate > 0 {
            print_message(&format!("the tenant's rate limit restricts the import to {rate} samples/s"));
        }
        if *max_series > 0 && source_series.is_none_or(|series| active.saturating_add(series) > *max_series) {
            let source =
                source_series.map(|series| format!(", and the blocks have {series}")).unwrap_or_default();
            print_message(&format!(
                "the tenant has {active} of at most {max_series} active series{source}; series over the limit \
                 are rejected, and `tricord tenant limits` raises it"
            ));
        }
    }
}

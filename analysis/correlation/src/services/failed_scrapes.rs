//! Removes failed scrapes from the times of catalog entries.
//!
//! A scraper writes `up` and the `scrape_` series even if the target does not respond, and alerts on the target
//! have its labels too. Storage cannot tell these series from the target's own, so they keep its entry fresh.

use std::collections::{BTreeMap, BTreeSet};

use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{Labels, Signal};
use tricord_promql::value::EvalGrid;

use crate::period::{Period, REPORT_INTERVAL_MS};
use crate::resource::any_of;
use crate::service_graph::finite_values;
use crate::session::CorrelationSession;

/// The maximum age of a target's last `up` sample.
const LOOKBACK_MS: i64 = 5 * MINUTE_MS;
/// With more failing instances, the query for their last successful scrapes reads all targets.
const MAX_NAMED_INSTANCES: usize = 200;

/// The `job` and `instance` of a scrape target.
type ScrapeTarget = [String; 2];

/// The scrape targets whose last scrape in a window failed.
#[derive(Default)]
pub(super) struct FailedScrapes {
    targets: BTreeSet<ScrapeTarget>,
    /// The time of the window's newest sample.
    time_ms: i64,
}

impl FailedScrapes {
    /// Finds the failing targets, and ends their entries at the last successful scrape. Without one, an entry ends
    /// at its first data.
    pub(super) async fn remove_from(
        session: &CorrelationSession<'_>,
        window: Period,
        entries: &mut [CatalogEntry],
    ) -> Result<Self, Error> {
        let metrics =
            entries.iter().filter(|entry| entry.signal == Signal::Metrics && !entry.is_span_metrics());
        let newest_ms = metrics.map(|entry| entry.last_seen_ms).max();
        let Some(newest_ms) = newest_ms else { return Ok(Self::default()) };
        let time_ms = newest_ms.min(window.end_ms);

        let failing = query_by_target(session, "max by (job, instance) (up) == 0", time_ms).await?;
        let failed = Self { targets: failing.into_keys().collect(), time_ms };
        if failed.targets.is_empty() {
            return Ok(failed);
        }

        let successes_s = query_by_target(session, &failed.last_success_query(window), time_ms).await?;
        for entry in entries.iter_mut().filter(|entry| failed.contains(entry)) {
            let success_s = successes_s.get(&scrape_target(&entry.labels));
            let success_ms = success_s.map_or(i64::MIN, |seconds| (seconds * 1000.0).round() as i64);
            entry.last_seen_ms = success_ms.min(entry.last_seen_ms).max(entry.first_seen_ms);
        }
        Ok(failed)
    }

    /// Returns whether some of `entries` belong to a failing target, and the others have no recent data.
    pub(super) fn is_down(&self, entries: &[&CatalogEntry]) -> bool {
        let is_silent = |entry: &CatalogEntry| entry.last_seen_ms < self.time_ms - REPORT_INTERVAL_MS;
        entries.iter().any(|entry| self.contains(entry))
            && entries.iter().all(|entry| self.contains(entry) || is_silent(entry))
    }

    fn contains(&self, entry: &CatalogEntry) -> bool {
        !self.targets.is_empty()
            && entry.signal == Signal::Metrics
            && self.targets.contains(&scrape_target(&entry.labels))
    }

    /// Returns the query for the time of each target's last successful scrape, in Unix seconds.
    fn last_success_query(&self, window: Period) -> String {
        let instances: BTreeSet<&String> = self.targets.iter().map(|[_, instance]| instance).collect();
        let selector = if instances.len() <= MAX_NAMED_INSTANCES {
            format!("up{{instance=~{}}}", any_of(instances))
        } else {
            "up".to_owned()
        };

        // Of equal values, `ts_of_max_over_time` selects the last.
        let samples = format!("{selector}[{}ms]", window.duration_ms() + LOOKBACK_MS);
        format!("max by (job, instance) (ts_of_max_over_time({samples}) and max_over_time({samples}) > 0)")
    }
}

fn scrape_target(labels: &Labels) -> ScrapeTarget {
    ["job", "instance"].map(|name| labels.get(name).unwrap_or_default().to_owned())
}

/// Evaluates an instant query. Omits the result without `job` and `instance`, which identifies no target.
async fn query_by_target(
    session: &CorrelationSession<'_>,
    query: &str,
    time_ms: i64,
) -> Result<BTreeMap<ScrapeTarget, f64>, Error> {
    let grid = EvalGrid { step_ms: LOOKBACK_MS, ..EvalGrid::instant(time_ms) };
    let result = session.evaluate_promql(query, grid).await;
    let columns = session.skip_over_limit("the check for failed scrapes", result)?.unwrap_or_default();

    let values = finite_values(columns).map(|(labels, value)| (scrape_target(&labels), value));
    Ok(values.filter(|(target, _)| !target.iter().all(String::is_empty)).collect())
}

//! The current state of this process's scrape pools and targets, for the targets API.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tricord_cluster_status::targets::{ActiveTargetStatus, DroppedTargetStatus, TargetFilter, TargetReport};
use tricord_model::Tenant;
use tricord_relabel::LabelSet;

use super::config::ScrapeJob;
use super::target::{ScrapeTarget, discovered_labels, format_duration};

/// Maximum number of errors that are reported per pool.
const MAX_POOL_ERRORS: usize = 10;
/// Prometheus' `lastScrape` for a target that has not been scraped.
const NEVER_SCRAPED: &str = "0001-01-01T00:00:00Z";

/// The scrape pools of this process. The scraper updates it, and the targets API reads it.
#[derive(Debug)]
pub struct TargetRegistry {
    tenant: Tenant,
    pools: Mutex<Arc<Vec<ScrapePoolStatus>>>,
    warnings: Mutex<Vec<String>>,
}

/// The targets of one job.
#[derive(Clone, Debug)]
pub struct ScrapePoolStatus {
    /// The configuration of the job.
    pub job: Arc<ScrapeJob>,
    /// Only the targets that this process scrapes.
    pub active: Vec<Arc<ActiveTarget>>,
    /// The labels of dropped targets as discovered, up to `keep_dropped_targets`.
    pub dropped: Vec<Arc<LabelSet>>,
    /// The number of dropped targets, including those beyond `keep_dropped_targets`.
    pub dropped_count: usize,
    /// Discovery failures and invalid targets.
    pub errors: Vec<String>,
}

/// A target that this process scrapes.
#[derive(Debug)]
pub struct ActiveTarget {
    /// The target after relabeling.
    pub target: ScrapeTarget,
    /// The labels from service discovery, which can change without changing the target.
    pub discovered: Mutex<Arc<LabelSet>>,
    /// The latest result, or `None` before the first scrape.
    pub last_scrape: Mutex<Option<ScrapeReport>>,
    /// The errors of the pprof endpoints whose latest pull failed, by path.
    pub profile_errors: Mutex<BTreeMap<&'static str, String>>,
}

/// The result of one scrape.
#[derive(Clone, Debug)]
pub struct ScrapeReport {
    /// The start time in Unix milliseconds.
    pub start_ms: i64,
    /// The time that the scrape took.
    pub duration: Duration,
    /// The number of scraped samples.
    pub samples: usize,
    /// The cause, if the scrape failed.
    pub error: Option<String>,
}

impl TargetRegistry {
    /// Creates a registry without pools.
    pub fn new(tenant: Tenant) -> Self {
        Self { tenant, pools: Mutex::default(), warnings: Mutex::default() }
    }

    /// Replaces the state of all pools.
    pub fn set_pools(&self, pools: Vec<ScrapePoolStatus>) {
        *self.pools.lock() = Arc::new(pools);
    }

    /// Replaces the warnings that belong to no pool.
    pub fn set_warnings(&self, warnings: Vec<String>) {
        *self.warnings.lock() = warnings;
    }

    /// Returns the tenant that receives the scraped samples. Other tenants must not see the targets.
    #[must_use]
    pub fn tenant(&self) -> &Tenant {
        &self.tenant
    }

    /// Returns the targets that `filter` selects, without the passwords in URLs. `scraper` is the address of
    /// this process.
    #[must_use]
    pub fn report(&self, filter: &TargetFilter, scraper: &str) -> TargetReport {
        let pools = self.pools.lock().clone();
        let mut report = TargetReport::default();
        report.warnings.extend(self.warnings.lock().iter().map(|warning| redact_urls(warning)));
        for pool in pools.iter() {
            let job = &*pool.job;
            let name = &pool.job.name;
            report.data.dropped_target_counts.insert(name.clone(), pool.dropped_count);
            if !filter.pool.is_empty() && filter.pool != *name {
                continue;
            }

            let profile_errors =
                pool.active.iter().filter_map(|target| target.profile_errors.lock().values().next().cloned());
            let errors: Vec<String> = pool.errors.iter().cloned().chain(profile_errors).collect();
            for error in errors.iter().take(MAX_POOL_ERRORS) {
                report.warnings.insert(format!("scrape pool {name:?}: {}", redact_urls(error)));
            }
            if errors.len() > MAX_POOL_ERRORS {
                let omitted = errors.len() - MAX_POOL_ERRORS;
                report.warnings.insert(format!("scrape pool {name:?}: {omitted} more errors are omitted"));
            }

            if filter.includes_active {
                report
                    .data
                    .active_targets
                    .extend(pool.active.iter().map(|target| target.status(job, scraper)));
            }
            if filter.includes_dropped {
                report.data.dropped_targets.extend(pool.dropped.iter().map(|labels| DroppedTargetStatus {
                    scrape_pool: name.clone(),
                    discovered_labels: redact_labels(discovered_labels(job, labels)),
                }));
            }
        }

        report
    }
}

impl ActiveTarget {
    fn status(&self, job: &ScrapeJob, scraper: &str) -> ActiveTargetStatus {
        let discovered = self.discovered.lock().clone();
        let url = redact_urls(self.target.url.as_str());
        let status = ActiveTargetStatus {
            discovered_labels: redact_labels(discovered_labels(job, &discovered)),
            labels: redact_labels(self.target.labels.clone()),
            scrape_pool: job.name.clone(),
            scrape_url: url.clone(),
            global_url: url,
            last_scrape: NEVER_SCRAPED.to_owned(),
            health: "unknown".to_owned(),
            scrape_interval: format_duration(self.target.interval),
            scrape_timeout: format_duration(self.target.timeout),
            scraper: scraper.to_owned(),
            ..ActiveTargetStatus::default()
        };

        let Some(scrape) = self.last_scrape.lock().clone() else { return status };
        let start = jiff::Timestamp::from_millisecond(scrape.start_ms).unwrap_or_default();
        ActiveTargetStatus {
            last_error: scrape.error.as_deref().map(redact_urls).unwrap_or_default(),
            last_scrape: format!("{start:.3}"),
            last_scrape_duration: scrape.duration.as_secs_f64(),
            health: if scrape.error.is_some() { "down" } else { "up" }.to_owned(),
            last_samples_scraped: scrape.samples,
            ..status
        }
    }
}

fn redact_labels(mut labels: LabelSet) -> LabelSet {
    for (name, value) in labels.iter_mut().filter(|(_, value)| value.contains('@')) {
        // An address has no scheme. In other labels, `a:b@c` may be an image with a digest.
        let is_address = matches!(name.as_str(), "__address__" | "__param_target" | "instance");
        *value = if is_address && !value.contains("://") {
            redact_authority(value, "@")
        } else {
            redact_urls(value)
        };
    }
    labels
}

/// Replaces the password of each URL in `text`, including percent-encoded URLs such as the `target` parameter
/// of a probe.
fn redact_urls(text: &str) -> String {
    let redact = |text: &str, separator: &str, at_sign: &str| {
        let mut parts = text.split(separator);
        let prefix = parts.next().unwrap_or_default().to_owned();
        parts.fold(prefix, |redacted, part| redacted + separator + &redact_authority(part, at_sign))
    };
    redact(&redact(text, "://", "@"), "%3A%2F%2F", "%40")
}

/// Replaces the password in text that starts with `user:password@host`. `at_sign` is `@` or its encoding.
fn redact_authority(text: &str, at_sign: &str) -> String {
    let colon = if at_sign == "@" { ":" } else { "%3A" };
    let authority = text.split(['/', '?', '#', ' ']).next().unwrap_or_default();
    match (authority.find(colon), authority.rfind(at_sign)) {
        (Some(start), Some(end)) if start < end => format!("{}{colon}xxxxx{}", &text[..start], &text[end..]),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redacts_passwords_in_urls() {
        for (text, expected) in [
            ("http://me:p@ss@host:80/a@b", "http://me:xxxxx@host:80/a@b"),
            ("http://me@host:80/a:b@c", "http://me@host:80/a:b@c"),
            ("from http://a:b@c to https://d:e@f", "from http://a:xxxxx@c to https://d:xxxxx@f"),
            (
                "http://h/probe?target=redis%3A%2F%2Fa%3Ab%40c",
                "http://h/probe?target=redis%3A%2F%2Fa%3Axxxxx%40c",
            ),
        ] {
            assert_eq!(redact_urls(text), expected);
        }
    }

    #[test]
    fn redacts_addresses_but_not_images() {
        let labels = ["__address__", "image"].map(|name| (name.to_owned(), "a:b@c:1".to_owned()));
        let values: Vec<String> = redact_labels(LabelSet::from(labels)).into_values().collect();
        assert_eq!(values, ["a:xxxxx@c:1", "a:b@c:1"]);
    }

    #[test]
    fn formats_durations_with_several_units() {
        for (ms, expected) in [(15_000, "15s"), (90_000, "1m30s"), (1_500, "1s500ms"), (3_600_000, "1h")] {
            assert_eq!(format_duration(Duration::from_millis(ms)), expected);
        }
    }
}

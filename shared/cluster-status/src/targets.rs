//! The state of scrape targets in the format of Prometheus' `/api/v1/targets`. Scrapers report it, and
//! proxies merge the reports.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// Selects the targets of a report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetFilter {
    /// Whether to list active targets.
    pub includes_active: bool,
    /// Whether to list dropped targets.
    pub includes_dropped: bool,
    /// The only pool to list. Empty selects all pools.
    pub pool: String,
}

impl TargetFilter {
    /// Parses the parameters `state` and `scrapePool`. As in Prometheus, an unknown state selects no targets.
    #[must_use]
    pub fn from_params(state: &str, pool: &str) -> Self {
        let includes = |name: &str| ["", "any", name].iter().any(|value| state.eq_ignore_ascii_case(value));
        Self {
            includes_active: includes("active"),
            includes_dropped: includes("dropped"),
            pool: pool.to_owned(),
        }
    }

    /// Returns the query parameters of this filter.
    #[must_use]
    pub fn to_params(&self) -> [(String, String); 2] {
        let state = match (self.includes_active, self.includes_dropped) {
            (true, true) => "any",
            (true, false) => "active",
            (false, true) => "dropped",
            (false, false) => "none",
        };
        [("state".to_owned(), state.to_owned()), ("scrapePool".to_owned(), self.pool.clone())]
    }
}

/// A response of `/api/v1/targets`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct TargetReport {
    /// The targets.
    pub data: TargetList,
    /// The errors of the scrape pools.
    #[serde(default)]
    pub warnings: BTreeSet<String>,
}

/// The targets of one or more scrapers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TargetList {
    /// The targets that are scraped.
    pub active_targets: Vec<ActiveTargetStatus>,
    /// The targets that relabeling dropped, up to `keep_dropped_targets` per pool.
    pub dropped_targets: Vec<DroppedTargetStatus>,
    /// The number of dropped targets by pool. It has every pool, regardless of the filter.
    pub dropped_target_counts: BTreeMap<String, usize>,
}

/// A target and the result of its last scrape.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ActiveTargetStatus {
    /// The labels before relabeling.
    pub discovered_labels: BTreeMap<String, String>,
    /// The labels that are added to the target's series.
    pub labels: BTreeMap<String, String>,
    /// The name of the job in the configuration.
    pub scrape_pool: String,
    /// The URL that is scraped.
    pub scrape_url: String,
    /// The same as `scrape_url`.
    pub global_url: String,
    /// The error of the last scrape, or empty.
    pub last_error: String,
    /// The start of the last scrape in RFC 3339. It is in UTC with three decimals, so it sorts as text.
    pub last_scrape: String,
    /// The duration of the last scrape, in seconds.
    pub last_scrape_duration: f64,
    /// `up`, `down`, or `unknown` before the first scrape.
    pub health: String,
    /// The scrape interval, such as `1m30s`.
    pub scrape_interval: String,
    /// The scrape timeout.
    pub scrape_timeout: String,
    /// The HTTP address of the process that scrapes the target.
    pub scraper: String,
    /// The number of samples in the last scrape.
    pub last_samples_scraped: usize,
}

/// A target that relabeling dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DroppedTargetStatus {
    /// The name of the job in the configuration.
    pub scrape_pool: String,
    /// The labels before relabeling.
    pub discovered_labels: BTreeMap<String, String>,
}

impl ActiveTargetStatus {
    fn identity(&self) -> (&str, &str, &BTreeMap<String, String>) {
        (&self.scrape_pool, &self.scrape_url, &self.labels)
    }
}

impl TargetReport {
    /// Merges reports and sorts the targets. If a target is moving between scrapers, its latest scrape wins.
    #[must_use]
    pub fn merge(reports: Vec<Self>) -> Self {
        let (mut data, mut warnings) = (TargetList::default(), BTreeSet::new());
        for report in reports {
            data.active_targets.extend(report.data.active_targets);
            data.dropped_targets.extend(report.data.dropped_targets);
            for (pool, count) in report.data.dropped_target_counts {
                let merged = data.dropped_target_counts.entry(pool).or_default();
                *merged = count.max(*merged);
            }
            warnings.extend(report.warnings);
        }
        data.active_targets
            .sort_by(|a, b| a.identity().cmp(&b.identity()).then_with(|| b.last_scrape.cmp(&a.last_scrape)));
        data.active_targets.dedup_by(|a, b| a.identity() == b.identity());
        data.dropped_targets.sort_unstable();
        data.dropped_targets.dedup();
        Self { data, warnings }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(scraper: &str, targets: &[(&str, &str)]) -> TargetReport {
        let target = |(url, time): &(&str, &str)| ActiveTargetStatus {
            scrape_url: (*url).to_owned(),
            last_scrape: (*time).to_owned(),
            scraper: scraper.to_owned(),
            ..Default::default()
        };
        let data = TargetList {
            active_targets: targets.iter().map(target).collect(),
            dropped_targets: vec![DroppedTargetStatus::default()],
            dropped_target_counts: BTreeMap::from([("node".to_owned(), 3)]),
        };
        TargetReport { data, warnings: BTreeSet::new() }
    }

    #[test]
    fn merge_sorts_targets_and_keeps_the_latest_duplicate() {
        let reports =
            vec![report("x", &[("c", "2"), ("b", "1")]), report("y", &[("b", "2"), ("c", "1"), ("a", "1")])];
        let data = TargetReport::merge(reports).data;
        let owners: Vec<String> = data
            .active_targets
            .iter()
            .map(|target| format!("{}{}", target.scrape_url, target.scraper))
            .collect();
        assert_eq!(owners, ["ay", "by", "cx"]);
        assert_eq!((data.dropped_targets.len(), data.dropped_target_counts["node"]), (1, 3));
    }

    #[test]
    fn filter_round_trips_through_its_parameters() {
        for (state, expected) in
            [("", (true, true)), ("Active", (true, false)), ("dropped", (false, true)), ("x", (false, false))]
        {
            let filter = TargetFilter::from_params(state, "node");
            assert_eq!((filter.includes_active, filter.includes_dropped), expected, "{state}");
            let [(_, state), (_, pool)] = filter.to_params();
            assert_eq!(TargetFilter::from_params(&state, &pool), filter);
        }
    }
}

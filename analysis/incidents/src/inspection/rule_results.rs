//! Removes the results of rules from the times of catalog entries, because rules continue after their input has stopped.
//!
//! The ruler marks the metrics that it writes with [`RULE_MARKER`], but storage has no notion of rules. A catalog entry is
//! therefore *mixed* if rules write series with its labels, or if it represents names with a colon. Another entry of the same
//! process usually shows when the process has sent data. If there is none, the series of the mixed entry are read.
//!
//! The entries of Pushgateway groups are mixed too, because their samples are repeated whether or not the job still runs.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap, HashSet};

use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::reader::{EntityDirectory, host_name};
use tricord_correlation::resource::{ServiceId, any_of};
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::{
    ALERT_METRICS, Labels, RULE_MARKER, RULE_MARKER_LABEL, SERVICE_GRAPH_PREFIX, SPAN_METRICS_PREFIX, Signal,
};
use tricord_promql::value::EvalGrid;

use super::presence::{MAX_PATTERN_VALUES, group_by_identity, read_presence};

/// The resolution of the catalog. The times of an entry can be outside of the period by up to this time.
pub(super) const BUCKET_MS: i64 = 10 * MINUTE_MS;
/// Selects the gauges that show the grouping labels of a Pushgateway group.
const PUSH_TIMES: &str = r#"{__name__=~"push_time_seconds|push_failure_time_seconds"}"#;

/// Returns the labels of the entries that belong to pushed groups, given the identities of the `groups`.
///
/// A series can have more identity labels than its group. Unlike a process with the same job, it has the group's timestamps.
fn find_pushed(entries: &[CatalogEntry], groups: &HashSet<Labels>) -> HashSet<Labels> {
    let metrics = entries.iter().filter(|entry| entry.signal == Signal::Metrics && !entry.is_span_metrics());
    let own = metrics.clone().filter(|entry| groups.contains(&entry.labels));
    let repeats: HashSet<_> = own.map(|entry| (entry.labels.get("job"), entry.last_seen_ms)).collect();

    let pushed = metrics.filter(|entry| repeats.contains(&(entry.labels.get("job"), entry.last_seen_ms)));
    pushed.map(|entry| entry.labels.clone()).collect()
}

/// The metrics that rules have written in a period.
struct RuleResults {
    names: Vec<String>,
    /// The labels of the entries that include some of these metrics, or pushed series.
    identities: HashSet<Labels>,
    /// The labels of the entries of pushed groups.
    pushed: HashSet<Labels>,
    /// One step for the last millisecond of each minute.
    grid: EvalGrid,
}

impl RuleResults {
    async fn load(
        session: &CorrelationSession<'_>,
        entries: &[CatalogEntry],
        period: Period,
    ) -> Result<Self, Error> {
        let start_ms = period.start_ms - period.start_ms % BUCKET_MS;
        let end_ms = period.end_ms - period.end_ms % BUCKET_MS + BUCKET_MS - 1;
        let instant = EvalGrid::instant(end_ms);
        let range_ms = end_ms - start_ms + 1;

        let query = format!("last_over_time({RULE_MARKER}[{range_ms}ms])");
        let markers = session.evaluate_promql(&query, instant).await?;
        let names = Vec::from_iter(
            markers.iter().filter_map(|marker| marker.labels.get(RULE_MARKER_LABEL)).map(str::to_owned),
        );

        let mut identities = HashSet::new();
        let without_colon = Vec::from_iter(names.iter().filter(|name| !name.contains(':')).cloned());
        for chunk in without_colon.chunks(MAX_PATTERN_VALUES) {
            let query =
                group_by_identity(&format!("last_over_time({{__name__=~{}}}[{range_ms}ms])", any_of(chunk)));
            let results = session.evaluate_promql(&query, instant).await?;
            identities.extend(results.into_iter().map(|result| result.labels));
        }

        let query = group_by_identity(&format!("last_over_time({PUSH_TIMES}[{range_ms}ms])"));
        let groups = session.evaluate_promql(&query, instant).await?;
        let groups: HashSet<Labels> = groups.into_iter().map(|group| group.labels).collect();
        let pushed = find_pushed(entries, &groups);
        identities.extend(pushed.iter().cloned());

        let grid = EvalGrid { start_ms: start_ms + MINUTE_MS - 1, end_ms, step_ms: MINUTE_MS };
        Ok(Self { names, identities, pushed, grid })
    }

    fn is_mixed(&self, entry: &CatalogEntry) -> bool {
        entry.is_rule_results()
            || (entry.signal == Signal::Metrics && self.identities.contains(&entry.labels))
    }

    /// Returns the matchers that exclude all metrics which are derived from other data.
    fn exclude_derived_metrics(&self) -> String {
        let mut patterns = Vec::from_iter(self.names.chunks(MAX_PATTERN_VALUES).map(any_of));
        patterns.push(any_of(ALERT_METRICS));
        patterns.push(format!("\"({SPAN_METRICS_PREFIX}|{SERVICE_GRAPH_PREFIX}).*\""));
        Vec::from_iter(patterns.iter().map(|pattern| format!("__name__!~{pattern}"))).join(", ")
    }

    /// Returns the times of the mixed entries that another entry covers, and the other mixed entries.
    fn split_covered<'a>(
        &self,
        entries: &'a [CatalogEntry],
    ) -> (HashMap<Labels, Period>, Vec<&'a CatalogEntry>) {
        let mut covered = HashMap::new();
        let mut mixed = Vec::from_iter(entries.iter().filter(|entry| self.is_mixed(entry)));
        mixed.retain(|entry| !entry.resource.service.is_empty() || !host_name(&entry.resource).is_empty());
        if mixed.is_empty() {
            return (covered, mixed);
        }

        // An entry also covers the aggregates of its pod, its node and its whole service.
        let mut processes: BTreeMap<(ServiceId, &str), Period> = BTreeMap::new();
        let metrics = entries.iter().filter(|entry| entry.signal == Signal::Metrics && entry.is_original());
        for entry in metrics.filter(|entry| !self.is_mixed(entry)) {
            let own = Period { start_ms: entry.first_seen_ms, end_ms: entry.last_seen_ms };
            let resource = &entry.resource;
            for scope in [resource.instance.as_str(), resource.pod.as_str(), resource.node.as_str(), ""] {
                let period = processes.entry((ServiceId::from(resource), scope)).or_insert(own);
                period.start_ms = period.start_ms.min(own.start_ms);
                period.end_ms = period.end_ms.max(own.end_ms);
            }
        }

        let mut uncovered = Vec::new();
        for entry in mixed {
            let resource = &entry.resource;
            let scope = if resource.instance.is_empty() { &resource.node } else { &resource.instance };
            match processes.get(&(ServiceId::from(resource), scope.as_str())) {
                None => uncovered.push(entry),
                Some(_) if entry.is_rule_results() => {}
                Some(period) => {
                    covered.insert(entry.labels.clone(), *period);
                }
            }
        }
        (covered, uncovered)
    }
}

/// Returns the entries without the results of rules, or `None` if their original entries need no change.
#[tricord_runtime::boxed_future]
async fn remove_results(
    session: &CorrelationSession<'_>,
    entries: &[CatalogEntry],
    period: Period,
) -> Result<Option<Vec<CatalogEntry>>, Error> {
    if !entries.iter().any(|entry| entry.signal == Signal::Metrics && !entry.is_span_metrics()) {
        return Ok(None);
    }

    let results = RuleResults::load(session, entries, period).await?;
    let (mut sent, uncovered) = results.split_covered(entries);
    let exclusions = results.exclude_derived_metrics();

    // If a target has `up`, its many other series need not be read. Only `up` distinguishes it from a pushed group.
    let up = r#"="up""#;
    for (has_colon, names) in [(false, up), (false, r#"!~".*:.*""#), (true, r#"=~".*:.*""#)] {
        let mut pending = uncovered.clone();
        pending.retain(|entry| entry.is_rule_results() == has_colon && !sent.contains_key(&entry.labels));
        pending.retain(|entry| names == up || !results.pushed.contains(&entry.labels));

        let build_query =
            |matchers: &str| group_by_identity(&format!("{{__name__{names}, {exclusions}, {matchers}}}"));
        let found = read_presence(session, &pending, &build_query, results.grid).await?;
        sent.extend(found);
    }
    if sent.is_empty() && results.identities.is_empty() {
        return Ok(None);
    }

    let corrected = entries.iter().filter_map(|entry| {
        if !results.is_mixed(entry) {
            return Some(entry.clone());
        }

        let period = sent.get(&entry.labels)?;
        let first_seen_ms = entry.first_seen_ms.max(period.start_ms);
        let last_seen_ms = entry.last_seen_ms.min(period.end_ms);
        let labels = entry.labels.without_name();
        (first_seen_ms <= last_seen_ms).then(|| CatalogEntry {
            labels,
            first_seen_ms,
            last_seen_ms,
            ..entry.clone()
        })
    });
    Ok(Some(corrected.collect()))
}

/// Corrects the entries of a period, so that the [original](CatalogEntry::is_original) ones show only what resources have sent.
pub(super) async fn discount<'a>(
    session: &CorrelationSession<'_>,
    entries: &'a [CatalogEntry],
    period: Period,
) -> Result<Cow<'a, [CatalogEntry]>, Error> {
    let result = remove_results(session, entries, period).await;
    let corrected = session.skip_over_limit("the search for the results of rules", result)?.flatten();
    Ok(corrected.map_or(Cow::Borrowed(entries), Cow::Owned))
}

/// Loads the entries of a period, and applies [`discount`].
pub(super) async fn load_sent(
    session: &CorrelationSession<'_>,
    period: Period,
) -> Result<Vec<CatalogEntry>, Error> {
    let directory = EntityDirectory::new(session.list_resources(period).await?);
    let sent = discount(session, directory.entries(), period).await?;
    Ok(sent.into_owned())
}

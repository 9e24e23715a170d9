//! Finds processes that keep restarting. Each start of an OpenTelemetry SDK has a new instance ID.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::MetricRole;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::is_compatible;

use super::finding::Finding;
use super::periods::AnalysisPeriods;
use crate::changes::entry_query;
use crate::period::Period;
use crate::resource::ServiceId;

/// A single new process may be a deployment or an intended restart.
const MIN_RESTARTS: usize = 2;
const SCORE: f64 = 3.0;

/// The first and the last data of one process.
struct ProcessLifetime<'a> {
    first: &'a CatalogEntry,
    last_seen_ms: i64,
}

impl ProcessLifetime<'_> {
    /// Returns whether `next` replaces this process in the same place, with the same version.
    fn is_followed_by(&self, next: &Self) -> bool {
        let [old, new] = [self, next].map(|lifetime| &lifetime.first.resource);
        let pairs = [(&old.node, &new.node), (&old.pod, &new.pod), (&old.version, &new.version)];
        self.last_seen_ms <= next.first.first_seen_ms
            && pairs.into_iter().all(|(old, new)| is_compatible(old, new))
    }
}

/// Returns the services that restart repeatedly in the window, but not in the baseline, as a periodic job would.
pub(super) fn detect(
    entries: &[CatalogEntry],
    services: &BTreeSet<ServiceId>,
    periods: &AnalysisPeriods,
) -> Vec<Finding> {
    let mut processes: BTreeMap<ServiceId, BTreeMap<&str, ProcessLifetime<'_>>> = BTreeMap::new();
    for entry in
        entries.iter().filter(|entry| !entry.is_span_metrics() && !entry.resource.instance.is_empty())
    {
        let instances = processes.entry(ServiceId::from(&entry.resource)).or_default();
        let lifetime = instances
            .entry(&entry.resource.instance)
            .or_insert(ProcessLifetime { first: entry, last_seen_ms: 0 });
        lifetime.last_seen_ms = lifetime.last_seen_ms.max(entry.last_seen_ms);
        if entry.first_seen_ms < lifetime.first.first_seen_ms {
            lifetime.first = entry;
        }
    }

    let processes = processes.into_iter().filter(|(service, _)| services.contains(service));
    let findings = processes.filter_map(|(service, instances)| {
        let mut lifetimes: Vec<ProcessLifetime<'_>> = instances.into_values().collect();
        lifetimes.sort_by_key(|lifetime| lifetime.first.first_seen_ms);
        let restarts_in = |period: Period| -> Vec<&CatalogEntry> {
            let starts = lifetimes
                .windows(2)
                .filter(|pair| pair[0].is_followed_by(&pair[1]))
                .map(|pair| pair[1].first);
            starts.filter(|entry| (period.start_ms..=period.end_ms).contains(&entry.first_seen_ms)).collect()
        };

        let restarts = restarts_in(periods.window);
        let time_ratio = periods.window.duration_ms() as f64 / periods.baseline.duration_ms() as f64;
        let usual = restarts_in(periods.baseline).len() as f64 * time_ratio;
        let latest =
            restarts.last().filter(|_| restarts.len() as f64 >= MIN_RESTARTS as f64 * usual.max(1.0))?;

        let evidence = CauseEvidence {
            kind: EvidenceKind::ResourceUsage,
            description: format!("{service} keeps restarting, each time with a new instance ID"),
            language: latest.signal.into(),
            query: entry_query(latest),
            period: periods.window,
            count: None,
        };
        let next_step = format!("read the last log lines of {service} before each crash");
        let finding = Finding::new(service, SCORE, evidence, next_step);
        Some(Finding {
            role: Some(MetricRole::Restarts),
            onset_ms: Some(restarts[0].first_seen_ms),
            ..finding
        })
    });
    findings.collect()
}

//! Finds processes that keep restarting. Each start of an OpenTelemetry SDK has a new instance ID.

use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::causes::{CauseEvidence, EvidenceKind};
use tricord_api::types::entities::MetricRole;
use tricord_proxy_engine::catalog::CatalogEntry;

use super::finding::Finding;
use crate::changes::entry_query;
use crate::period::Period;
use crate::resource::ServiceId;

/// A single new process may be a deployment or an intended restart.
const MIN_RESTARTS: usize = 2;
const SCORE: f64 = 3.0;

/// The first and the last data of one process.
struct ProcessLife<'a> {
    first: &'a CatalogEntry,
    last_seen_ms: i64,
}

/// Returns the services with processes that follow each other on one host, with the same version.
pub(super) fn detect(
    entries: &[CatalogEntry],
    services: &BTreeSet<ServiceId>,
    window: Period,
) -> Vec<Finding> {
    let mut hosts: BTreeMap<_, BTreeMap<&str, ProcessLife<'_>>> = BTreeMap::new();
    for entry in entries.iter().filter(|entry| !entry.is_span_metrics() && !entry.resource.node.is_empty()) {
        let resource = &entry.resource;
        let processes = hosts
            .entry((ServiceId::from(resource), &resource.node, &resource.pod, &resource.version))
            .or_default();
        let life =
            processes.entry(&resource.instance).or_insert(ProcessLife { first: entry, last_seen_ms: 0 });
        life.last_seen_ms = life.last_seen_ms.max(entry.last_seen_ms);
        if entry.first_seen_ms < life.first.first_seen_ms {
            life.first = entry;
        }
    }

    let hosts = hosts.into_iter().filter(|((service, ..), _)| services.contains(service));
    let findings = hosts.filter_map(|((service, host, ..), processes)| {
        let mut lives: Vec<ProcessLife<'_>> = processes.into_values().collect();
        lives.sort_by_key(|life| life.first.first_seen_ms);
        let is_restart = |pair: &&[ProcessLife<'_>]| {
            (pair[0].last_seen_ms.max(window.start_ms)..=window.end_ms).contains(&pair[1].first.first_seen_ms)
        };
        let restarts: Vec<&CatalogEntry> =
            lives.windows(2).filter(is_restart).map(|pair| pair[1].first).collect();
        let latest = restarts.last().filter(|_| restarts.len() >= MIN_RESTARTS)?;

        let evidence = CauseEvidence {
            kind: EvidenceKind::ResourceUsage,
            description: format!("{service} keeps restarting on {host}, each time with a new instance ID"),
            language: latest.signal.into(),
            query: entry_query(latest),
            period: window,
            count: None,
        };
        let next_step = format!("read the last log lines of {service} before each restart");
        let finding = Finding::new(service, SCORE, evidence, next_step);
        Some(Finding {
            role: Some(MetricRole::Restarts),
            onset_ms: Some(restarts[0].first_seen_ms),
            ..finding
        })
    });
    findings.collect()
}

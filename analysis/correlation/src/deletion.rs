//! Deletes series, log lines, profiles and traces from a tenant's live data and from all of its snapshots.
//!
//! Snapshots may outlive retention, so each is searched separately. A search finds a limited number of traces. Erased
//! traces no longer match, so repeating the search finds the next ones.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tricord_api::types::erasure::{ErasedTrace, ErasureReport};
use tricord_engine::erasure::{self, MAX_FOUND_TRACES, TraceSelection};
use tricord_engine::{Engine, Error, delete};
use tricord_fragment::trace::TraceSummary;
use tricord_model::{DeletionSpec, Tenant, TraceId};

use crate::snapshots::list_archives;

/// Maximum number of times that one request searches and erases.
const MAX_ROUNDS: usize = 10;

/// Deletes samples, log lines or profiles, and returns `false` if it is certain that nothing matched.
///
/// # Errors
/// Fails if a shard is missing or a snapshot is being copied. Some data may then be deleted, and the request can be
/// repeated.
#[tricord_runtime::boxed_future]
pub async fn delete_records(
    engine: &Engine,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<bool, Error> {
    let mut has_matched = delete::may_match(engine, tenant, deletion).await;
    delete::delete(engine, tenant, deletion).await?;

    // A snapshot that starts after this point cannot copy the data. Each delete counts toward the quota of
    // tombstones, so it is sent only to the snapshots that need it.
    for (_, archive) in list_archives(engine, tenant).await? {
        if delete::may_match(engine, &archive, deletion).await {
            delete::delete_unchecked(engine, &archive, deletion).await?;
            has_matched = true;
        }
    }
    Ok(has_matched)
}

/// The result of searching the live data and all snapshots once.
#[derive(Default)]
struct FoundTraces {
    traces: BTreeMap<TraceId, ErasedTrace>,
    /// Whether a search has reached its limit.
    has_more: bool,
}

impl FoundTraces {
    fn add(&mut self, summaries: Vec<TraceSummary>, snapshot: Option<&String>) {
        self.has_more |= summaries.len() >= MAX_FOUND_TRACES;

        for summary in summaries {
            let id = TraceId(summary.trace_id);
            let trace = self.traces.entry(id).or_insert_with(|| ErasedTrace {
                trace_id: id.to_string(),
                start_ms: (summary.start_ns / 1_000_000).cast_signed(),
                service: summary.root_service,
                name: summary.root_name,
                spans: summary.spans,
                snapshots: Vec::new(),
            });
            trace.snapshots.extend(snapshot.cloned());
        }
    }

    fn add_to_report(self, report: &mut ErasureReport) {
        report.trace_count += self.traces.len() as u64;
        report.has_more = self.has_more;

        report.traces.extend(self.traces.into_values());
        report.traces.sort_by_key(|trace| Reverse(trace.start_ms));
        report.traces.truncate(MAX_FOUND_TRACES);
    }
}

/// Erases all selected traces, or only lists them if `is_dry_run` is set.
///
/// # Errors
/// Fails if data is missing, a limit is exceeded or a snapshot is being copied.
/// Some traces may then be erased, and the request can be repeated.
#[tricord_runtime::boxed_future]
pub async fn erase_traces(
    engine: &Engine,
    tenant: &Tenant,
    selection: &TraceSelection,
    is_dry_run: bool,
) -> Result<ErasureReport, Error> {
    erasure::check(engine, tenant, selection).await?;
    let mut report = ErasureReport { dry_run: is_dry_run, ..ErasureReport::default() };

    for _ in 0..MAX_ROUNDS {
        let archives = list_archives(engine, tenant).await?;
        let mut found = FoundTraces::default();
        found.add(erasure::find(engine, tenant, selection).await?, None);
        for (name, archive) in &archives {
            found.add(erasure::find(engine, archive, selection).await?, Some(name));
        }

        // A trace that retention hides is not found, but may still be on disk.
        let mut ids: BTreeSet<TraceId> = found.traces.keys().copied().collect();
        if let TraceSelection::Ids(requested) = selection {
            ids.extend(requested.iter().copied());
        }

        found.add_to_report(&mut report);
        if is_dry_run {
            return Ok(report);
        }

        erasure::erase(engine, tenant, &ids).await?;
        // A snapshot that has started in the meantime may have copied the traces.
        for (_, archive) in list_archives(engine, tenant).await? {
            erasure::erase(engine, &archive, &ids).await?;
        }
        if !report.has_more {
            // Former replicas and deleted snapshots receive no entry, so this starts their removal.
            erasure::progress(engine, tenant).await?;
            return Ok(report);
        }
    }

    let count = report.trace_count;
    Err(Error::Execution(format!(
        "erased {count} traces, the limit of one request; repeat it to erase the rest"
    )))
}

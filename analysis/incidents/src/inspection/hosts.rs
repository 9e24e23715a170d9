//! Distinguishes the machines that have died from the other instances that stop sending, such as replaced containers.

use std::collections::BTreeSet;

use tricord_api::types::entities::EntityId;
use tricord_correlation::definitions::EntityDefinitions;
use tricord_correlation::period::MAX_SCRAPE_INTERVAL_MS;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::text::quote;
use tricord_model::{Signal, escape_regexp};
use tricord_promql::value::EvalGrid;

use super::presence::{group_by_identity, read_presence};
use super::sources::{SourceActivity, entry_host};

/// Returns the `silent` hosts that have sent host metrics, or data without a service.
///
/// A target does not count if its last scrape has failed, which another check reports, or if it was removed from service
/// discovery, which makes its `up` stale. An agent that dies with its host leaves `up` at 1.
#[tricord_runtime::boxed_future]
pub(super) async fn find_machines(
    session: &CorrelationSession<'_>,
    definitions: &EntityDefinitions,
    entries: &[CatalogEntry],
    silent: &[&SourceActivity<'_>],
    time_ms: i64,
) -> Result<BTreeSet<EntityId>, Error> {
    let mut machines = BTreeSet::new();
    let Some(earliest_ms) = silent.iter().map(|host| host.last_seen_ms()).min() else { return Ok(machines) };
    let hosts = BTreeSet::from_iter(silent.iter().map(|host| host.entity.clone()));

    let mut targets = Vec::new();
    for entry in entries {
        let Some(host) = entry_host(entry).filter(|host| hosts.contains(host)) else { continue };
        if entry.resource.service.is_empty() && entry.is_original() {
            machines.insert(host);
        } else if entry.signal == Signal::Metrics && entry.labels.name().is_empty() {
            targets.push(entry);
        }
    }

    let prefixes = Vec::from_iter(definitions.host_metrics.iter().map(|prefix| escape_regexp(prefix)));
    let names = quote(&format!("({}).*", prefixes.join("|")));
    let range_ms = time_ms - earliest_ms + MAX_SCRAPE_INTERVAL_MS;
    let build_query = |matchers: &str| {
        let measured =
            group_by_identity(&format!("last_over_time({{__name__=~{names}, {matchers}}}[{range_ms}ms])"));
        let scraped = group_by_identity(&format!("last_over_time(up{{{matchers}}}[{range_ms}ms])"));
        let left_up = group_by_identity(&format!("up{{{matchers}}} > 0"));
        format!("{measured} unless ({scraped} unless {left_up})")
    };

    let grid = EvalGrid { start_ms: time_ms, end_ms: time_ms, step_ms: range_ms };
    let result = read_presence(session, &targets, &build_query, grid).await;
    let found = session.skip_over_limit("the check for silent hosts", result)?.unwrap_or_default();
    machines
        .extend(targets.into_iter().filter(|entry| found.contains_key(&entry.labels)).filter_map(entry_host));
    Ok(machines)
}

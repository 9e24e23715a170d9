//! Request rate, error ratio and latency of services, from TraceQL metrics over the spans' own times.
//!
//! Roll-ups know only the name of a service. They serve every name that has one service and no DeepFlow
//! captures. The spans of the other names are read, and grouped by the attributes that determine their service.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use tricord_api::types::catalog::{LatencyQuantiles, RequestStats, ServiceTraffic};
use tricord_model::captures::NOT_CAPTURE_CONDITION;
use tricord_model::text::quote;
use tricord_model::{Labels, Signal};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::CatalogEntry;
use tricord_traceql::value::{Status, Value};

use crate::period::Period;
use crate::resource::{ENVIRONMENT_ATTRIBUTES, ServiceId, any_of};
use crate::session::{CorrelationSession, SpanGroup};

/// Selects the spans through which requests enter a service, in a form that roll-ups can serve.
const REQUEST_SPAN: &str = "(kind = server || kind = consumer || nestedSetParent < 0)";
const NAME_ATTRIBUTES: [&str; 1] = ["service.name"];
const SCOPE_ATTRIBUTES: [&str; 5] = [
    "service.name",
    "service.namespace",
    ENVIRONMENT_ATTRIBUTES[0],
    ENVIRONMENT_ATTRIBUTES[1],
    "k8s.namespace.name",
];
/// The group value of spans that do not have the attribute.
const MISSING_VALUE: &str = "nil";

#[derive(Default)]
struct RequestCounts {
    requests: f64,
    errors: f64,
    /// The upper bound in seconds and the count of each power-of-two duration bucket. Bounds may repeat.
    buckets: Vec<(f64, f64)>,
}

impl RequestCounts {
    fn add(&mut self, group: &SpanGroup) {
        self.requests += group.spans as f64;
        if group.is_error() {
            self.errors += group.spans as f64;
        }

        let buckets = group.buckets.iter().map(|&(bound_ns, spans)| (bound_ns as f64 / 1e9, spans as f64));
        self.buckets.extend(buckets);
    }

    fn into_traffic(mut self, window: Period) -> ServiceTraffic {
        self.buckets.sort_by(|left, right| left.0.total_cmp(&right.0));
        let merged = self.buckets.chunk_by(|left, right| left.0 == right.0);
        let buckets: Vec<(f64, f64)> =
            merged.map(|equal| (equal[0].0, equal.iter().map(|(_, count)| count).sum())).collect();
        let quantiles = [0.5, 0.95, 0.99].map(|quantile| estimate_quantile(&buckets, quantile));
        let latency_seconds = match quantiles {
            [Some(p50), Some(p95), Some(p99)] => Some(LatencyQuantiles { p50, p95, p99 }),
            _ => None,
        };
        ServiceTraffic { stats: RequestStats::new(self.requests, self.errors, window), latency_seconds }
    }
}

/// Interpolates like `quantile_over_time`, whose results could not be merged for a service with several
/// groups.
fn estimate_quantile(buckets: &[(f64, f64)], quantile: f64) -> Option<f64> {
    let total: f64 = buckets.iter().map(|(_, count)| count).sum();
    let mut rank = (quantile * total).ceil().max(1.0);
    for (bound, count) in buckets {
        if rank <= *count {
            return Some(bound * (rank / count - 1.0).exp2());
        }
        rank -= count;
    }
    None
}

/// Services by the values of the attributes that their spans are grouped by.
type ServicesByGroup = BTreeMap<Labels, ServiceId>;

fn restrict(labels: &Labels, attributes: &[&str]) -> Labels {
    labels.filtered(|name| attributes.contains(&name))
}

/// Returns the traffic of the `listed` services that have spans other than captures.
/// `entries` must be the whole catalog.
pub(super) async fn measure(
    session: &CorrelationSession<'_>,
    window: Period,
    entries: &[CatalogEntry],
    listed: &BTreeSet<ServiceId>,
) -> Result<BTreeMap<ServiceId, ServiceTraffic>, Error> {
    let mut groups_by_name: BTreeMap<&str, ServicesByGroup> = BTreeMap::new();
    let captures = entries.iter().filter(|entry| entry.is_capture());
    let captured_names: BTreeSet<&str> = captures.map(|entry| entry.resource.service.as_str()).collect();
    for entry in entries.iter().filter(|entry| entry.signal == Signal::Traces && !entry.is_capture()) {
        let groups = groups_by_name.entry(entry.resource.service.as_str()).or_default();
        groups.entry(restrict(&entry.labels, &SCOPE_ATTRIBUTES)).or_insert_with(|| (&entry.resource).into());
    }
    let (mut by_name, mut by_scope) = (ServicesByGroup::new(), ServicesByGroup::new());
    for (name, groups) in groups_by_name {
        let is_ambiguous = groups.values().min() != groups.values().max() || captured_names.contains(name);
        for (group, service) in groups.into_iter().filter(|(_, service)| listed.contains(service)) {
            if is_ambiguous {
                by_scope.insert(group, service);
            } else {
                by_name.insert(restrict(&group, &NAME_ATTRIBUTES), service);
            }
        }
    }
    let (from_rollups, from_spans) = try_join(
        count_requests(session, window, &by_name, &NAME_ATTRIBUTES),
        count_requests(session, window, &by_scope, &SCOPE_ATTRIBUTES),
    )
    .await?;
    let counts = from_rollups.into_iter().chain(from_spans);
    let periods = ActivePeriods::new(window, entries);
    Ok(counts
        .map(|(service, counts)| (service.clone(), counts.into_traffic(periods.get(&service))))
        .collect())
}

/// The part of a window since each service's first span. Over the whole window, the rate of a service that has
/// just started would be far too low.
pub(super) struct ActivePeriods {
    window: Period,
    first_seen_ms: BTreeMap<ServiceId, i64>,
}

impl ActivePeriods {
    /// The shortest period, so that a first request does not appear as a high rate.
    const MIN_DURATION_MS: i64 = 10_000;

    pub(super) fn new(window: Period, entries: &[CatalogEntry]) -> Self {
        let mut first_seen_ms = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.signal == Signal::Traces) {
            let first_ms = first_seen_ms.entry(ServiceId::from(&entry.resource)).or_insert(i64::MAX);
            *first_ms = entry.first_seen_ms.min(*first_ms);
        }
        Self { window, first_seen_ms }
    }

    /// Returns the whole window for a service without spans.
    pub(super) fn get(&self, service: &ServiceId) -> Period {
        let first_ms = self.first_seen_ms.get(service).copied().unwrap_or(0);
        let start_ms = first_ms.min(self.window.end_ms - Self::MIN_DURATION_MS).max(self.window.start_ms);
        Period { start_ms, ..self.window }
    }
}

async fn count_requests(
    session: &CorrelationSession<'_>,
    window: Period,
    services: &ServicesByGroup,
    attributes: &[&str],
) -> Result<BTreeMap<ServiceId, RequestCounts>, Error> {
    let names: BTreeSet<&str> = services.values().map(|service| service.name.as_str()).collect();
    let name_condition = match Vec::from_iter(names).as_slice() {
        [] => return Ok(BTreeMap::new()),
        [name] => format!("resource.service.name = {} && ", quote(name)),
        _ if attributes.len() == 1 => String::new(),
        names => format!("resource.service.name =~ {} && ", any_of(names)),
    };

    let condition = format!("{name_condition}{REQUEST_SPAN}");
    let result = query_requests(session, window, &condition, attributes).await;
    let Some(groups) = session.skip_over_limit("request rates", result)? else {
        return Ok(BTreeMap::new());
    };

    let mut counts: BTreeMap<ServiceId, RequestCounts> =
        services.values().map(|service| (service.clone(), RequestCounts::default())).collect();
    for group in groups {
        let service = services.get(&group_labels(&group, attributes));
        if let Some(counts) = service.and_then(|service| counts.get_mut(service)) {
            counts.add(&group);
        }
    }
    Ok(counts)
}

/// Counts the spans that satisfy `condition` by `attributes`. Failed spans are in groups of their own.
async fn query_requests(
    session: &CorrelationSession<'_>,
    window: Period,
    condition: &str,
    attributes: &[&str],
) -> Result<Vec<SpanGroup>, Error> {
    let grouping = attributes.iter().map(|name| format!("resource.{name}")).collect::<Vec<_>>().join(", ");
    if attributes.len() == 1 {
        return session.count_spans(condition, &format!("{grouping}, status"), window).await;
    }

    // `by()` accepts only five attributes, so the status needs a second query, which reads only failed spans.
    let succeeded = format!("{condition} && {NOT_CAPTURE_CONDITION} && status != error");
    let failed = format!("{condition} && {NOT_CAPTURE_CONDITION} && status = error");
    let (mut groups, failed_groups) = try_join(
        session.count_spans(&succeeded, &grouping, window),
        session.count_spans(&failed, &grouping, window),
    )
    .await?;

    for mut group in failed_groups {
        group.key.push(Value::Status(Status::Error));
        groups.push(group);
    }
    Ok(groups)
}

/// Returns the attributes of a group as the catalog spells them.
fn group_labels(group: &SpanGroup, attributes: &[&str]) -> Labels {
    let values: Vec<String> = group.key.iter().map(Value::to_unquoted_string).collect();
    let pairs = attributes.iter().copied().zip(values.iter().map(String::as_str));
    Labels::from_pairs(pairs.filter(|(_, value)| *value != MISSING_VALUE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_merge_the_buckets_of_several_groups() {
        let buckets = vec![(4.0, 2.0), (1.0, 25.0), (2.0, 48.0), (1.0, 25.0)];
        let counts = RequestCounts { requests: 100.0, errors: 5.0, buckets };
        let traffic = counts.into_traffic(Period::new("window", 0, 50_000).unwrap());
        let latency = traffic.latency_seconds.unwrap();
        assert_eq!((traffic.stats.request_rate, traffic.stats.error_ratio), (2.0, 0.05));
        assert!(latency.p50 == 1.0 && (1.0..2.0).contains(&latency.p95) && (2.0..4.0).contains(&latency.p99));
        assert_eq!(estimate_quantile(&[], 0.5), None);
    }
}

//! Request rate, error ratio and latency of services, from TraceQL metrics over the spans' own times.
//!
//! Roll-ups know only the name of a service. They count the requests of every name that has one service and no
//! DeepFlow captures. Their duration buckets are coarse, so the latencies come from a second query that reads the
//! spans, unless there are too many or sampling has removed some. The spans of the other names are always read,
//! and grouped by the attributes that determine their service.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join;
use tricord_api::types::catalog::{LatencyQuantiles, RequestStats, ServiceTraffic};
use tricord_model::captures::NOT_CAPTURE_CONDITION;
use tricord_model::text::quote;
use tricord_model::{Labels, Signal};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::CatalogEntry;
use tricord_traceql::metric::{Bucket, estimate_quantile};
use tricord_traceql::value::{Status, Value};

use crate::period::Period;
use crate::resource::{ENVIRONMENT_ATTRIBUTES, REQUEST_SPAN, ServiceId, any_of};
use crate::session::{CorrelationSession, SpanGroup};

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
/// With more requests in the window, reading their spans would make the response slow.
const MAX_SCANNED_REQUESTS: u64 = 2_000_000;
const COARSE_LATENCY_WARNING: &str = "some latency quantiles are estimated from power-of-two buckets and can be \
     off by up to a factor of two; for precise quantiles, select a service or a shorter, recent window";

#[derive(Default)]
struct RequestCounts {
    requests: f64,
    errors: f64,
    buckets: BTreeMap<Bucket, u64>,
}

impl RequestCounts {
    fn add(&mut self, group: &SpanGroup) {
        self.requests += group.spans as f64;
        if group.is_error() {
            self.errors += group.spans as f64;
        }

        for &(bucket, spans) in &group.buckets {
            *self.buckets.entry(bucket).or_default() += spans;
        }
    }

    fn is_precise(&self) -> bool {
        self.buckets.keys().all(|bucket| bucket.is_precise())
    }

    fn into_traffic(self, window: Period) -> ServiceTraffic {
        // During an upgrade, only some data nodes return precise buckets.
        let is_precise = self.is_precise();
        let mut buckets: BTreeMap<Bucket, u64> = BTreeMap::new();
        for (bucket, spans) in self.buckets {
            *buckets.entry(if is_precise { bucket } else { bucket.to_power_of_two() }).or_default() += spans;
        }

        let counts = buckets.iter().map(|(bucket, spans)| (*bucket, *spans));
        let seconds = |quantile: f64| estimate_quantile(quantile, counts.clone()).map(|nanos| nanos / 1e9);
        let latency_seconds = match [0.5, 0.95, 0.99].map(seconds) {
            [Some(p50), Some(p95), Some(p99)] => Some(LatencyQuantiles { p50, p95, p99 }),
            _ => None,
        };
        ServiceTraffic { stats: RequestStats::new(self.requests, self.errors, window), latency_seconds }
    }
}

type CountsByService = BTreeMap<ServiceId, RequestCounts>;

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

    let (mut counts, from_spans) =
        try_join(count_by_name(session, window, &by_name), count_by_scope(session, window, &by_scope))
            .await?;
    counts.extend(from_spans);
    if !counts.values().all(RequestCounts::is_precise) {
        session.warn(COARSE_LATENCY_WARNING.to_owned());
    }

    let periods = ActivePeriods::new(window, entries);
    Ok(counts
        .into_iter()
        .map(|(service, counts)| (service.clone(), counts.into_traffic(periods.get(&service))))
        .collect())
}

/// The part of a window since each service's first span. Over the whole window, the rate of a service that has
/// just started would be far too low.
pub(crate) struct ActivePeriods {
    window: Period,
    first_seen_ms: BTreeMap<ServiceId, i64>,
}

impl ActivePeriods {
    /// The shortest period, so that a first request does not appear as a high rate.
    const MIN_DURATION_MS: i64 = 10_000;

    pub(crate) fn new(window: Period, entries: &[CatalogEntry]) -> Self {
        let mut first_seen_ms = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.signal == Signal::Traces) {
            let first_ms = first_seen_ms.entry(ServiceId::from(&entry.resource)).or_insert(i64::MAX);
            *first_ms = entry.first_seen_ms.min(*first_ms);
        }
        Self { window, first_seen_ms }
    }

    /// Returns the whole window for a service without spans.
    pub(crate) fn get(&self, service: &ServiceId) -> Period {
        let first_ms = self.first_seen_ms.get(service).copied().unwrap_or(0);
        let start_ms = first_ms.min(self.window.end_ms - Self::MIN_DURATION_MS).max(self.window.start_ms);
        Period { start_ms, ..self.window }
    }
}

/// Counts the requests of services whose names are unique.
async fn count_by_name(
    session: &CorrelationSession<'_>,
    window: Period,
    services: &ServicesByGroup,
) -> Result<CountsByService, Error> {
    let condition = match service_names(services).as_slice() {
        [] => return Ok(BTreeMap::new()),
        [name] => format!("resource.service.name = {} && {REQUEST_SPAN}", quote(name)),
        _ => REQUEST_SPAN.to_owned(),
    };

    let result = session.count_spans(&condition, "resource.service.name, status", window).await;
    let Some(groups) = session.skip_over_limit("request rates", result)? else {
        return Ok(BTreeMap::new());
    };
    let mut counts = assign_to_services(&groups, services, &NAME_ATTRIBUTES);
    let total = groups.iter().map(|group| group.spans).fold(0, u64::saturating_add);
    if total == 0 || total > MAX_SCANNED_REQUESTS {
        return Ok(counts);
    }

    let groups = match session.count_spans_precisely(&condition, "resource.service.name", window).await {
        Ok((groups, None)) => groups,
        Ok((_, Some(_))) | Err(Error::Execution(_)) => return Ok(counts),
        Err(error) => return Err(error),
    };
    for (service, scanned) in assign_to_services(&groups, services, &NAME_ATTRIBUTES) {
        // If the scan found fewer requests, sampling has removed spans that the roll-ups still count.
        if let Some(known) = counts.get_mut(&service).filter(|known| scanned.requests >= known.requests) {
            known.buckets = scanned.buckets;
        }
    }
    Ok(counts)
}

/// Counts the requests of services that share their name with another service or with captures.
async fn count_by_scope(
    session: &CorrelationSession<'_>,
    window: Period,
    services: &ServicesByGroup,
) -> Result<CountsByService, Error> {
    let name_condition = match service_names(services).as_slice() {
        [] => return Ok(BTreeMap::new()),
        [name] => format!("resource.service.name = {}", quote(name)),
        names => format!("resource.service.name =~ {}", any_of(names)),
    };
    let condition = format!("{name_condition} && {REQUEST_SPAN} && {NOT_CAPTURE_CONDITION}");
    let grouping = SCOPE_ATTRIBUTES.map(|name| format!("resource.{name}")).join(", ");

    // `by()` accepts only five attributes, so the status needs a second query, which reads only failed spans.
    let succeeded = format!("{condition} && status != error");
    let failed = format!("{condition} && status = error");
    let result = try_join(
        session.count_spans_precisely(&succeeded, &grouping, window),
        session.count_spans_precisely(&failed, &grouping, window),
    )
    .await;
    let Some((successes, failures)) = session.skip_over_limit("request rates", result)? else {
        return Ok(BTreeMap::new());
    };

    let (mut groups, notice) = successes;
    let (failed_groups, failed_notice) = failures;
    if let Some(notice) = notice.or(failed_notice) {
        session.warn(notice.to_owned());
    }
    for mut group in failed_groups {
        group.key.push(Value::Status(Status::Error));
        groups.push(group);
    }
    Ok(assign_to_services(&groups, services, &SCOPE_ATTRIBUTES))
}

/// Returns the distinct names in ascending order.
fn service_names(services: &ServicesByGroup) -> Vec<&str> {
    let names: BTreeSet<&str> = services.values().map(|service| service.name.as_str()).collect();
    Vec::from_iter(names)
}

/// Adds up the groups of each service. The key of a group starts with the values of `attributes`.
fn assign_to_services(
    groups: &[SpanGroup],
    services: &ServicesByGroup,
    attributes: &[&str],
) -> CountsByService {
    let mut counts: CountsByService =
        services.values().map(|service| (service.clone(), RequestCounts::default())).collect();
    for group in groups {
        let service = services.get(&group_labels(group, attributes));
        if let Some(counts) = service.and_then(|service| counts.get_mut(service)) {
            counts.add(group);
        }
    }
    counts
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

    /// Returns the p50 and the p99 of groups that each have a duration in milliseconds, a count and a resolution.
    fn quantiles_ms(groups: &[(i64, u64, bool)]) -> [f64; 2] {
        let mut counts = RequestCounts::default();
        for &(duration_ms, spans, is_precise) in groups {
            let bucket = Bucket::from_value(&Value::Duration(duration_ms * 1_000_000), is_precise).unwrap();
            counts.add(&SpanGroup { key: Vec::new(), spans, buckets: vec![(bucket, spans)] });
        }

        let traffic = counts.into_traffic(Period::new("window", 0, 50_000).unwrap());
        let latency = traffic.latency_seconds.unwrap();
        [latency.p50, latency.p99].map(|seconds| seconds * 1000.0)
    }

    #[test]
    fn quantiles_merge_the_buckets_of_several_groups() {
        let [p50, p99] = quantiles_ms(&[(530, 40, true), (270, 30, true), (270, 30, true)]);
        assert!((p50 / 270.0 - 1.0).abs() < 0.03 && (p99 / 530.0 - 1.0).abs() < 0.03, "{p50} {p99}");
    }

    #[test]
    fn one_coarse_group_makes_all_buckets_coarse() {
        let mixed = quantiles_ms(&[(100, 60, true), (530, 40, false)]);
        assert_eq!(mixed, quantiles_ms(&[(100, 60, false), (530, 40, false)]));
    }
}

//! Self time: the part of a span's duration that is not covered by any child that it waited for.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use serde::Serialize;

use super::shown::{Limit, Shown, SpanLine};
use super::spans::Text;
use super::{Own, Reading};

/// Returns the self time of every span, in nanoseconds. Time covered by overlapping children is subtracted
/// once. A lost span's self time is unknown and reported as zero.
pub(super) fn own_times(reading: &Reading<'_>) -> Vec<i64> {
    (0..reading.spans.len() as u32).map(|span| own_time(reading, span)).collect()
}

fn own_time(reading: &Reading<'_>, at: u32) -> i64 {
    let span = &reading.spans[at as usize];
    if span.is_lost {
        return 0;
    }
    let times = |child: u32| {
        let child = &reading.spans[child as usize];
        (child.start_ns.max(span.start_ns), child.end_ns.min(span.end_ns))
    };
    let mut children: Vec<(i64, i64)> = reading.waited_for(at).map(times).collect();
    children.sort_unstable();
    let (mut own_ns, mut covered_until_ns) = (0, span.start_ns);
    for (start_ns, end_ns) in children {
        own_ns += (start_ns - covered_until_ns).max(0);
        covered_until_ns = covered_until_ns.max(end_ns);
    }
    own_ns + span.end_ns - covered_until_ns
}

/// Self time by service and by span. A client span's self time is excluded if the call has a server span,
/// because that time was spent in transit.
#[derive(Debug, Serialize)]
pub(super) struct OwnTime {
    services: Vec<ServiceTime>,
    spans: Vec<SpanTime>,
}

#[derive(Debug, Serialize)]
struct ServiceTime {
    service: Shown,
    spans: u64,
    errors: u64,
    own_ns: i64,
    /// The part of `own_ns` spent in calls to systems that send no spans.
    outside_ns: i64,
}

#[derive(Debug, Serialize)]
struct SpanTime {
    #[serde(flatten)]
    span: SpanLine,
    own_ns: i64,
}

impl OwnTime {
    /// Builds the report, with both lists sorted by self time, highest first.
    pub(super) fn new(reading: &Reading<'_>, limit: &Limit) -> Self {
        let mut services: HashMap<Text, ServiceTime, RandomState> = HashMap::default();
        let mut spans = Vec::new();
        for (at, span) in (0..).zip(&reading.spans).filter(|(_, span)| !span.is_lost) {
            let (own_ns, owner) = (reading.own_ns[at as usize], reading.owner(at));
            let service = services.entry(span.service).or_insert_with(|| ServiceTime {
                service: reading.texts.get(span.service),
                spans: 0,
                errors: 0,
                own_ns: 0,
                outside_ns: 0,
            });
            service.spans += 1;
            service.errors += u64::from(span.is_failed());
            if owner == Own::Gap || own_ns == 0 {
                continue;
            }
            service.own_ns = service.own_ns.saturating_add(own_ns);
            if owner == Own::Outside {
                service.outside_ns = service.outside_ns.saturating_add(own_ns);
            }
            spans.push((own_ns, at));
        }
        let mut services: Vec<ServiceTime> = services.into_values().collect();
        services.sort_by(|a, b| b.own_ns.cmp(&a.own_ns).then_with(|| a.service.cmp(&b.service)));
        spans.sort_by_key(|(own_ns, at)| (Reverse(*own_ns), *at));
        let line = |(own_ns, at)| SpanTime { span: reading.line(at), own_ns };
        Self { services: limit.of(services), spans: limit.of(spans).into_iter().map(line).collect() }
    }
}

//! Self time: the part of a span's duration that is not covered by any child that it waited for.

use std::cmp::Reverse;
use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{SelfTimeReport, ServiceSelfTime, SpanSelfTime};

use super::spans::StringId;
use super::summary::ListLimit;
use super::{SelfTimeOwner, TraceAnalyzer};

/// Returns the self time of every span, in nanoseconds. Time covered by overlapping children is subtracted
/// once. A lost span's self time is unknown and reported as zero.
pub(super) fn compute_self_times(analyzer: &TraceAnalyzer<'_>) -> Vec<i64> {
    (0..analyzer.spans.len() as u32).map(|span| compute_self_time(analyzer, span)).collect()
}

fn compute_self_time(analyzer: &TraceAnalyzer<'_>, index: u32) -> i64 {
    let span = &analyzer.spans[index as usize];
    if span.is_lost {
        return 0;
    }
    let clamp_to_parent = |child: u32| {
        let child = &analyzer.spans[child as usize];
        (child.start_ns.max(span.start_ns), child.end_ns.min(span.end_ns))
    };
    let mut children: Vec<(i64, i64)> = analyzer.awaited_children(index).map(clamp_to_parent).collect();
    children.sort_unstable();
    let (mut self_ns, mut covered_until_ns) = (0, span.start_ns);
    for (start_ns, end_ns) in children {
        self_ns += (start_ns - covered_until_ns).max(0);
        covered_until_ns = covered_until_ns.max(end_ns);
    }
    self_ns + span.end_ns - covered_until_ns
}

/// Builds the report, with both lists sorted by self time, highest first.
pub(super) fn summarize_self_times(analyzer: &TraceAnalyzer<'_>, limit: &ListLimit) -> SelfTimeReport {
    let mut services: HashMap<StringId, ServiceSelfTime, RandomState> = HashMap::default();
    let mut spans = Vec::new();
    for (index, span) in (0..).zip(&analyzer.spans).filter(|(_, span)| !span.is_lost) {
        let (self_ns, owner) = (analyzer.self_times_ns[index as usize], analyzer.self_time_owner(index));
        let service = services.entry(span.service).or_insert_with(|| ServiceSelfTime {
            service: analyzer.strings.get(span.service),
            spans: 0,
            errors: 0,
            own_ns: 0,
            outside_ns: 0,
        });
        service.spans += 1;
        service.errors += u64::from(span.is_failed());
        if owner == SelfTimeOwner::Gap || self_ns == 0 {
            continue;
        }
        service.own_ns = service.own_ns.saturating_add(self_ns);
        if owner == SelfTimeOwner::External {
            service.outside_ns = service.outside_ns.saturating_add(self_ns);
        }
        spans.push((self_ns, index));
    }
    let mut services: Vec<ServiceSelfTime> = services.into_values().collect();
    services.sort_by(|a, b| b.own_ns.cmp(&a.own_ns).then_with(|| a.service.cmp(&b.service)));
    spans.sort_by_key(|(self_ns, index)| (Reverse(*self_ns), *index));
    let summarize = |(self_ns, index)| SpanSelfTime { span: analyzer.summarize_span(index), own_ns: self_ns };
    SelfTimeReport {
        services: limit.truncate(services),
        spans: limit.truncate(spans).into_iter().map(summarize).collect(),
    }
}

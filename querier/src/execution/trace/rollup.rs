//! Feeds the span counts of rollups into TraceQL metrics queries.

use tricord_storage::traces::{RollupGroup, RollupKey, RollupResolution, SpanRollup};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::metric::{RollupRequirements, SpanAggregator};
use tricord_traceql::spans::{AttributeValues, SpanHeader, SpanSource, service_name};
use tricord_traceql::value::{Kind, Status, Value};

/// A synthetic span with only the fields that the spans of a rollup group share.
struct RollupSpan<'a> {
    key: &'a RollupKey<'static>,
    service: Attribute,
}

impl SpanSource for RollupSpan<'_> {
    fn span_count(&self) -> usize {
        1
    }

    fn header(&self, _: usize) -> SpanHeader {
        // Any nonzero parent ID marks the span as a non-root span.
        let parent = if self.key.is_root { [0; 8] } else { [u8::MAX; 8] };
        SpanHeader { parent_id: parent, ..SpanHeader::default() }
    }

    fn member_count(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, _: usize, attribute: &Attribute, _: usize) -> AttributeValues<'_> {
        match attribute {
            Attribute::Intrinsic(Intrinsic::Name) => Value::text(&self.key.name).into(),
            Attribute::Intrinsic(Intrinsic::Kind) => Value::Kind(Kind::of_number(self.key.kind)).into(),
            Attribute::Intrinsic(Intrinsic::Status) => {
                Value::Status(Status::of_number(self.key.status)).into()
            }
            attribute if *attribute == self.service => Value::text(&self.key.service).into(),
            _ => AttributeValues::default(),
        }
    }

    fn attribute_names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

/// Returns the rollup resolution that a metrics query needs, or `None` if the query must read spans.
pub(super) fn required_resolution(aggregator: &SpanAggregator) -> Option<RollupResolution> {
    aggregator.rollup_requirements().map(|RollupRequirements { unit_ns, needs_names, service }| {
        RollupResolution { unit_ns, needs_names, service }
    })
}

/// Adds the span counts of a rollup to `aggregator`.
pub(super) fn add_rollup(aggregator: &mut SpanAggregator, rollup: &SpanRollup) {
    for RollupGroup { key, duration_log2, cells } in &rollup.groups {
        let time_ns = |end_s: u64| i64::try_from(end_s.saturating_mul(1_000_000_000)).unwrap_or(i64::MAX);
        let counts = cells.iter().map(|(end_s, spans)| (time_ns(*end_s), *spans));
        let bucket = Some(*duration_log2).filter(|bucket| *bucket > 0);
        aggregator.add_rollup(&RollupSpan { key, service: service_name() }, bucket, counts);
    }
}

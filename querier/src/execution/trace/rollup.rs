//! Feeds the span counts of rollups into TraceQL metrics queries.

use tricord_storage::traces::{Alike, Detail, Group, Rollup};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::metric::{Counted, Fold};
use tricord_traceql::spans::{Head, Spans, Values, service_name};
use tricord_traceql::value::{Kind, Status, Value};

/// A synthetic span with only the fields that the spans of a rollup group share.
struct RollupSpan<'a> {
    of: &'a Alike<'static>,
    service: Attribute,
}

impl Spans for RollupSpan<'_> {
    fn count(&self) -> usize {
        1
    }

    fn head(&self, _: usize) -> Head {
        // Any nonzero parent ID marks the span as a non-root span.
        let parent = if self.of.is_root { [0; 8] } else { [u8::MAX; 8] };
        Head { parent, ..Head::default() }
    }

    fn members(&self, _: usize, _: Scope) -> usize {
        0
    }

    fn values(&self, _: usize, attribute: &Attribute, _: usize) -> Values<'_> {
        match attribute {
            Attribute::Intrinsic(Intrinsic::Name) => Value::text(&self.of.name).into(),
            Attribute::Intrinsic(Intrinsic::Kind) => Value::Kind(Kind::of_number(self.of.kind)).into(),
            Attribute::Intrinsic(Intrinsic::Status) => {
                Value::Status(Status::of_number(self.of.status)).into()
            }
            attribute if *attribute == self.service => Value::text(&self.of.service).into(),
            _ => Values::default(),
        }
    }

    fn names(&self, _: usize, _: Scope) -> Vec<&str> {
        Vec::new()
    }
}

/// Returns the rollup resolution that a metrics query needs, or `None` if the query must read spans.
pub(super) fn detail(fold: &Fold) -> Option<Detail> {
    fold.by_counts().map(|Counted { unit_ns, names, service }| Detail { unit_ns, names, service })
}

/// Adds the span counts of a rollup to `aggregator`.
pub(super) fn add(fold: &mut Fold, rollup: &Rollup) {
    for Group { of, power, cells } in &rollup.groups {
        let time_ns = |end_s: u64| i64::try_from(end_s.saturating_mul(1_000_000_000)).unwrap_or(i64::MAX);
        let counts = cells.iter().map(|(end_s, spans)| (time_ns(*end_s), *spans));
        let power = Some(*power).filter(|power| *power > 0);
        fold.add_counted(&RollupSpan { of, service: service_name() }, power, counts);
    }
}

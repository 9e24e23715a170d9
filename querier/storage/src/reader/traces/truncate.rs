//! Truncates a trace that exceeds the response size limit to its earliest spans. The result does not depend
//! on the storage order, so all replicas return the same spans.

use std::collections::HashSet;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use tricord_model::SpanRecord;

use crate::traces::sort_spans;
use crate::traces::spans::estimated_size;

/// Keeps the earliest spans that fit into `max_bytes`.
pub(super) struct EarliestSpans {
    max_bytes: u64,
    bytes: u64,
    spans: Vec<SpanRecord>,
    /// Sort key of the earliest dropped span. Any span at or after it is dropped too.
    cutoff: Option<SpanSortKey>,
    /// Hashes of the dropped spans, so that duplicates are counted once.
    dropped: HashSet<u64, RandomState>,
}

/// Start time and span ID.
type SpanSortKey = (u64, [u8; 8]);

fn sort_key(span: &SpanRecord) -> SpanSortKey {
    (span.start_ns, span.span_id)
}

fn total_bytes(spans: &[SpanRecord]) -> u64 {
    spans.iter().map(|span| estimated_size(span) as u64).sum()
}

impl EarliestSpans {
    pub(super) fn new(max_bytes: u64) -> Self {
        Self { max_bytes, bytes: 0, spans: Vec::new(), cutoff: None, dropped: HashSet::default() }
    }

    /// Adds spans in any order. Duplicates are allowed.
    pub(super) fn add(&mut self, spans: Vec<SpanRecord>) {
        self.bytes += total_bytes(&spans);
        if self.spans.is_empty() {
            self.spans = spans
        } else {
            self.spans.extend(spans)
        }
        // Allow some slack, because sorting after every addition would take longer than reading the spans.
        if self.bytes > self.max_bytes.saturating_add(self.max_bytes / 8) {
            self.truncate();
        }
    }

    fn truncate(&mut self) {
        sort_spans(&mut self.spans);
        let mut remaining_bytes = self.max_bytes;
        let fits = |span: &SpanRecord| {
            let after_span = remaining_bytes.checked_sub(estimated_size(span) as u64);
            remaining_bytes = after_span.unwrap_or(0);
            after_span.is_some()
        };
        let retained = self.spans.iter().map(fits).take_while(|fits| *fits).count();
        let cutoff = self.spans.get(retained).map(sort_key);
        self.cutoff = cutoff.into_iter().chain(self.cutoff).min();

        let retained =
            self.spans.partition_point(|span| self.cutoff.is_none_or(|cutoff| sort_key(span) < cutoff));
        for span in self.spans.drain(retained..) {
            let identity = (span.span_id, span.start_ns, &span.span, &span.resource, &span.scope);
            let hash = self.dropped.hasher().hash_one(identity);
            self.dropped.insert(hash);
        }
        self.bytes = total_bytes(&self.spans);
    }

    /// Returns the retained spans and the number of dropped spans.
    pub(super) fn finish(mut self) -> (Vec<SpanRecord>, u64) {
        self.truncate();
        (self.spans, self.dropped.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::TraceId;

    use super::*;

    fn span(number: u64) -> SpanRecord {
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: number.to_be_bytes(),
            start_ns: number,
            end_ns: number,
            span: vec![7; 52 + (number % 3) as usize * 100].into(),
            ..SpanRecord::default()
        }
    }

    #[test]
    fn result_is_independent_of_input_order() {
        let retained_starts = |order: &mut dyn Iterator<Item = u64>, max_bytes| {
            let mut earliest = EarliestSpans::new(max_bytes);
            order.for_each(|number| earliest.add(vec![span(number), span(number)]));
            let (spans, dropped) = earliest.finish();
            (spans.iter().map(|span| span.start_ns).collect::<Vec<_>>(), dropped)
        };
        // Span sizes cycle through 100, 200 and 300 bytes.
        for (max_bytes, retained) in [(0, 0), (99, 0), (100, 1), (5_999, 29), (6_000, 30), (u64::MAX, 1000)] {
            let expected = ((0..retained).collect(), 1000 - retained);
            assert_eq!(retained_starts(&mut (0..1000), max_bytes), expected, "{max_bytes}");
            assert_eq!(retained_starts(&mut (0..1000).rev(), max_bytes), expected, "{max_bytes}");
            assert_eq!(
                retained_starts(&mut (0..1000).map(|number| number * 7 % 1000), max_bytes),
                expected,
                "{max_bytes}"
            );
        }
    }
}

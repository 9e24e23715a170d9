//! Truncates a trace that exceeds the response size limit to its earliest spans. The result does not depend
//! on the storage order, so all replicas return the same spans.

use std::collections::HashSet;
use std::hash::BuildHasher;

use foldhash::fast::RandomState;
use tricord_model::SpanRecord;

use super::flush::sort_spans;
use super::spans::size;

/// Keeps the earliest spans that fit into `max_bytes`.
pub(super) struct First {
    limit: u64,
    bytes: u64,
    spans: Vec<SpanRecord>,
    /// Sort key of the earliest dropped span. Any span at or after it is dropped too.
    end: Option<Place>,
    /// Hashes of the dropped spans, so that duplicates are counted once.
    left_out: HashSet<u64, RandomState>,
}

/// Start time and span ID.
type Place = (u64, [u8; 8]);

fn place(span: &SpanRecord) -> Place {
    (span.start_ns, span.span_id)
}

fn bytes(spans: &[SpanRecord]) -> u64 {
    spans.iter().map(|span| size(span) as u64).sum()
}

impl First {
    pub(super) fn new(limit: u64) -> Self {
        Self { limit, bytes: 0, spans: Vec::new(), end: None, left_out: HashSet::default() }
    }

    /// Adds spans in any order. Duplicates are allowed.
    pub(super) fn add(&mut self, spans: Vec<SpanRecord>) {
        self.bytes += bytes(&spans);
        match self.spans.is_empty() {
            true => self.spans = spans,
            false => self.spans.extend(spans),
        }
        // Allow some slack, because sorting after every addition would take longer than reading the spans.
        if self.bytes > self.limit.saturating_add(self.limit / 8) {
            self.cut();
        }
    }

    fn cut(&mut self) {
        sort_spans(&mut self.spans);
        let mut room = self.limit;
        let fits = |span: &SpanRecord| {
            let left = room.checked_sub(size(span) as u64);
            room = left.unwrap_or(0);
            left.is_some()
        };
        let kept = self.spans.iter().map(fits).take_while(|fits| *fits).count();
        let end = self.spans.get(kept).map(place);
        self.end = end.into_iter().chain(self.end).min();
        let kept = self.spans.partition_point(|span| self.end.is_none_or(|end| place(span) < end));
        for span in self.spans.drain(kept..) {
            let whole = (span.span_id, span.start_ns, &span.span, &span.resource, &span.scope);
            let hash = self.left_out.hasher().hash_one(whole);
            self.left_out.insert(hash);
        }
        self.bytes = bytes(&self.spans);
    }

    /// Returns the retained spans and the number of dropped spans.
    pub(super) fn finish(mut self) -> (Vec<SpanRecord>, u64) {
        self.cut();
        (self.spans, self.left_out.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tricord_model::TraceId;

    use super::*;

    fn span(number: u64) -> SpanRecord {
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: number.to_be_bytes(),
            start_ns: number,
            end_ns: number,
            resource: Bytes::new(),
            resource_schema_url: String::new(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: vec![7; 52 + (number % 3) as usize * 100].into(),
        }
    }

    #[test]
    fn the_first_spans_are_the_same_however_they_come() {
        let numbers = |order: &mut dyn Iterator<Item = u64>, limit| {
            let mut first = First::new(limit);
            order.for_each(|number| first.add(vec![span(number), span(number)]));
            let (spans, left_out) = first.finish();
            (spans.iter().map(|span| span.start_ns).collect::<Vec<_>>(), left_out)
        };
        // Span sizes cycle through 100, 200 and 300 bytes.
        for (limit, kept) in [(0, 0), (99, 0), (100, 1), (5_999, 29), (6_000, 30), (u64::MAX, 1000)] {
            let expected = ((0..kept).collect(), 1000 - kept);
            assert_eq!(numbers(&mut (0..1000), limit), expected, "{limit}");
            assert_eq!(numbers(&mut (0..1000).rev(), limit), expected, "{limit}");
            assert_eq!(numbers(&mut (0..1000).map(|number| number * 7 % 1000), limit), expected, "{limit}");
        }
    }
}

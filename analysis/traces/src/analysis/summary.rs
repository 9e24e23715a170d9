//! Span and trace summaries that the analysis reports share, and the limit on list lengths.

use std::cell::Cell;
use std::collections::HashSet;

use foldhash::fast::RandomState;
use tricord_api::types::trace_analysis::{SpanSummary, TraceOverview};

use super::TraceAnalyzer;
use super::spans::{AnalyzedSpan, StringId};

/// The maximum number of entries per list. Also records whether any list was truncated.
#[derive(Debug)]
pub struct ListLimit {
    max_entries: usize,
    has_truncated: Cell<bool>,
}

impl ListLimit {
    /// Creates a limit of `max_entries` entries per list.
    #[must_use]
    pub fn new(max_entries: usize) -> Self {
        Self { max_entries, has_truncated: Cell::new(false) }
    }

    /// Returns whether any list exceeded the limit.
    #[must_use]
    pub fn has_truncated(&self) -> bool {
        self.has_truncated.get()
    }

    /// Returns the first `max_entries` items, and records if any were dropped.
    pub(super) fn truncate<T>(&self, mut items: Vec<T>) -> Vec<T> {
        if items.len() > self.max_entries {
            self.has_truncated.set(true);
            items.truncate(self.max_entries);
        }
        items
    }
}

impl TraceAnalyzer<'_> {
    pub(super) fn overview(&self) -> TraceOverview {
        let stored = || self.spans.iter().filter(|span| !span.is_lost);
        let services: HashSet<StringId, RandomState> = stored().map(|span| span.service).collect();
        let start_ns = i128::from(self.base_time_ns) + i128::from(self.start_ns);
        TraceOverview {
            trace_id: self.records.first().map(|record| record.trace_id.to_string()).unwrap_or_default(),
            start: format!("{:.9}", jiff::Timestamp::from_nanosecond(start_ns).unwrap_or_default()),
            duration_ns: self.spans.iter().map(|span| span.end_ns).max().unwrap_or(0) - self.start_ns,
            spans: stored().count(),
            errors: stored().filter(|span| span.is_failed()).count(),
            services: services.len(),
            root: self.tree.roots.first().map(|root| self.summarize_span(*root)),
        }
    }

    pub(super) fn summarize_span(&self, index: u32) -> SpanSummary {
        let span: &AnalyzedSpan = &self.spans[index as usize];
        SpanSummary {
            span_id: hex::encode(span.id),
            service: self.strings.get(span.service),
            name: self.strings.get(span.name),
            kind: (!span.is_lost).then_some(span.kind.as_str().into()),
            peer: self.strings.get(span.peer),
            offset_ns: span.start_ns - self.start_ns,
            duration_ns: span.duration_ns(),
            shifted_ns: span.shifted_ns,
            lost: span.is_lost,
        }
    }
}

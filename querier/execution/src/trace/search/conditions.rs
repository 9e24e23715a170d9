//! Runs a search by conditions, as in Jaeger's API and Tempo's `tags`, as TraceQL filters.
//!
//! Unlike in a TraceQL search, the matching span itself must start in the time range, and it is returned with its
//! attributes as they are stored.

use std::collections::BTreeSet;
use std::slice::from_ref;

use tricord_fragment::trace::{Dialect, MatchedSpan, SearchQuery, SpanField, TraceSummary, tag_locations};
use tricord_model::{SpanRecord, TraceId, with_regex_budget};
use tricord_storage::{self as storage, traces::BlockPredicate};
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Spans, Stage};
use tricord_traceql::referenced_attributes::stage_attributes;
use tricord_traceql::spans::{SpanSource, TraceTree};
use tricord_traceql::{SpanFilter, is_span_local};

use super::super::batch::ScanBatch;
use super::super::projection::Projection;
use super::super::records::{RecordSpans, encode_key_value};
use super::super::span_reader::block_predicate;
use super::super::view::span;
use super::{MAX_SPANS_PER_TRACE, SpanMatches, TraceMatcher, end_or_unbounded, summarize_trace};
use crate::{Error, invalid};

/// Matches traces that have a span satisfying all conditions.
pub(in super::super) struct ConditionMatcher {
    query: SearchQuery,
    span_filter: SpanFilter,
    /// The conditions on the root span and on the duration of the trace.
    trace_filter: Option<SpanFilter>,
    /// The keys of the tags in `span_filter`. Columns may select too many rows for a tag, so those rows are decoded.
    tag_keys: BTreeSet<String>,
    /// Has no attributes of `span_filter`, because spans are matched before they are projected.
    projection: Projection,
}

impl ConditionMatcher {
    /// Compiles a search.
    ///
    /// # Errors
    /// Returns `Invalid` if a condition is invalid, or if the search exceeds the regex budget.
    pub(in super::super) fn new(query: &SearchQuery) -> Result<Self, Error> {
        with_regex_budget(|| Self::compile(query)).map_err(|error| invalid(error.to_string()))?
    }

    fn compile(query: &SearchQuery) -> Result<Self, Error> {
        let conditions = query.to_traceql(Dialect::Tricord).map_err(|error| invalid(error.to_string()))?;
        let (span_conditions, trace_conditions): (Vec<Expr>, Vec<Expr>) =
            conditions.into_iter().partition(is_span_local);

        let span_condition = Expr::all(span_conditions);
        let span_filter = SpanFilter::new(&span_condition);
        let trace_filter =
            (!trace_conditions.is_empty()).then(|| SpanFilter::new(&Expr::all(trace_conditions)));

        let mut tag_keys = BTreeSet::new();
        for attribute in stage_attributes(&[Stage::Spans(Spans::Filter(span_condition))]) {
            if let Attribute::Tag(tag) = attribute {
                tag_keys.insert(tag.key);
            }
        }

        let projection = Projection::new(BTreeSet::new());
        Ok(Self { query: query.clone(), span_filter, trace_filter, tag_keys, projection })
    }

    /// Returns a span with the status and the tags that the conditions refer to.
    fn build_matched_span(&self, record: &SpanRecord) -> MatchedSpan {
        let source = RecordSpans(from_ref(record));
        let mut attributes: Vec<Vec<u8>> = Vec::new();
        for condition in &self.query.conditions {
            let key_value = match &condition.field {
                SpanField::Status => {
                    let status = source.values(0, &Attribute::Intrinsic(Intrinsic::Status), 0);
                    Some(encode_key_value("status", &status))
                }
                SpanField::Anywhere(key) => {
                    tag_locations(key).find_map(|(scope, key)| source.first_key_value(0, scope, key))
                }
                _ => None,
            };
            if let Some(key_value) = key_value.filter(|key_value| !attributes.contains(key_value)) {
                attributes.push(key_value);
            }
        }

        MatchedSpan {
            span_id: record.span_id,
            name: span::name(&record.span).to_owned(),
            start_ns: record.start_ns,
            duration_ns: record.end_ns.saturating_sub(record.start_ns),
            attributes,
        }
    }
}

impl TraceMatcher for ConditionMatcher {
    fn range(&self) -> (u64, u64) {
        (self.query.start_ns, end_or_unbounded(self.query.end_ns))
    }

    fn limit(&self) -> u32 {
        self.query.limit
    }

    fn prefilter(&self) -> Option<&SpanFilter> {
        Some(&self.span_filter)
    }

    fn block_predicate(&self) -> BlockPredicate {
        let tags = self.query.conditions.iter().filter_map(|condition| condition.required_string_tag());
        tags.fold(block_predicate(self.prefilter()), |predicate, (key, value)| predicate.with_tag(key, value))
    }

    fn projection(&self) -> &Projection {
        &self.projection
    }

    fn match_rows(
        &self,
        batch: &mut ScanBatch<'_>,
        rows: &[u32],
    ) -> Result<Option<SpanMatches>, storage::Error> {
        let mut matches = SpanMatches::default();
        if self.tag_keys.is_empty() && self.query.spans_per_trace == 0 {
            matches.total = rows.len() as u32;
        } else {
            let spans = batch.spans(rows, &|key| self.tag_keys.contains(key))?;
            spans.iter().for_each(|span| self.observe_span(span, &mut matches));
        }
        Ok((matches.total > 0).then_some(matches))
    }

    fn needs_evaluation(&self) -> bool {
        !self.query.ids_only || self.trace_filter.is_some()
    }

    fn observe_span(&self, span: &SpanRecord, matches: &mut SpanMatches) {
        let (start_ns, end_ns) = self.range();
        let is_in_range = (start_ns..=end_ns).contains(&span.start_ns);
        if is_in_range && self.span_filter.matches_locally(&RecordSpans(from_ref(span)), 0) {
            let max_spans = self.query.spans_per_trace.min(MAX_SPANS_PER_TRACE) as usize;
            matches.add(span, max_spans, || self.build_matched_span(span));
        }
    }

    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Option<TraceSummary> {
        // The trace may have been deleted since the scan found it.
        if matches.total == 0 {
            return None;
        }

        let tree = TraceTree::new(spans);
        if self.trace_filter.as_ref().is_some_and(|filter| !filter.matches(spans, &tree, 0)) {
            return None;
        }
        Some(TraceSummary {
            matched: matches.earliest,
            matched_total: matches.total,
            ..summarize_trace(id, spans)?
        })
    }
}

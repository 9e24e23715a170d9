//! Searches by a list of conditions, as in Jaeger's API and Tempo's legacy API.

use std::collections::BTreeSet;

use tricord_fragment::trace::{
    ComparisonOp, ConditionValue, MatchedSpan, SearchQuery, SpanCondition, SpanField, TraceSummary,
};
use tricord_model::{SpanRecord, TraceId};
use tricord_storage::{self as storage, traces::BlockPredicate};
use tricord_traceql::SpanFilter as Prefilter;
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use tricord_traceql::spans::SpanSource;
use tricord_traceql::value::Value;
use tricord_wire::Error;

use super::super::batch::ScanBatch;
use super::super::filter::{ConditionFilter, is_plain_tag, is_trace_level};
use super::super::projection::Projection;
use super::super::span_reader::block_predicate;
use super::super::view::span;
use super::{MAX_SPANS_PER_TRACE, SpanMatches, TraceMatcher, end_or_unbounded, summarize_trace};

/// Matches traces that have a span satisfying all conditions.
pub(in super::super) struct ConditionMatcher {
    query: SearchQuery,
    filter: ConditionFilter,
    prefilter: Option<Prefilter>,
    /// Whether every span that passes the prefilter satisfies the conditions.
    is_prefilter_exact: bool,
    /// Has no attributes of the conditions, because spans are matched before they are projected.
    projection: Projection,
}

impl ConditionMatcher {
    /// Compiles a search.
    ///
    /// # Errors
    /// Same as [`ConditionFilter::new`].
    pub(in super::super) fn new(query: &SearchQuery) -> Result<Self, Error> {
        let exprs = query.conditions.iter().filter_map(prefilter_expr);
        let combined = exprs.reduce(|left, right| Expr::Binary(Op::And, Box::new(left), Box::new(right)));

        Ok(Self {
            query: query.clone(),
            filter: ConditionFilter::new(&query.conditions, &query.select)?,
            prefilter: combined.as_ref().map(Prefilter::new),
            is_prefilter_exact: query.conditions.iter().all(has_exact_prefilter),
            projection: Projection::new(BTreeSet::new()),
        })
    }
}

impl TraceMatcher for ConditionMatcher {
    fn range(&self) -> (u64, u64) {
        (self.query.start_ns, end_or_unbounded(self.query.end_ns))
    }

    fn limit(&self) -> u32 {
        self.query.limit
    }

    fn prefilter(&self) -> Option<&Prefilter> {
        self.prefilter.as_ref()
    }

    fn block_predicate(&self) -> BlockPredicate {
        let tags = self.query.conditions.iter().filter_map(required_string_tag);
        tags.fold(block_predicate(self.prefilter()), |predicate, (key, value)| predicate.with_tag(key, value))
    }

    fn projection(&self) -> &Projection {
        &self.projection
    }

    fn select_rows(&self, batch: &ScanBatch<'_>) -> Result<Vec<u32>, storage::Error> {
        let rows = batch.matching_rows(self.prefilter(), self.range())?;
        match batch.block().filter(|_| !self.is_prefilter_exact) {
            Some(block) => self.filter.narrow_rows(block, rows),
            None => Ok(rows),
        }
    }

    fn match_rows(
        &self,
        batch: &mut ScanBatch<'_>,
        rows: &[u32],
    ) -> Result<Option<SpanMatches>, storage::Error> {
        let mut matches = SpanMatches::default();
        if self.is_prefilter_exact && self.query.spans_per_trace == 0 {
            matches.total = rows.len() as u32;
        } else {
            let spans = batch.spans(rows, &|key| self.filter.reads_attribute(key))?;
            spans.iter().for_each(|span| self.observe_span(span, &mut matches));
        }
        Ok((matches.total > 0).then_some(matches))
    }

    fn needs_evaluation(&self) -> bool {
        let query = &self.query;
        let has_trace_conditions = query.conditions.iter().any(|condition| is_trace_level(&condition.field));
        !query.ids_only || has_trace_conditions || query.min_trace_ns > 0 || query.max_trace_ns > 0
    }

    fn observe_span(&self, span: &SpanRecord, matches: &mut SpanMatches) {
        let (start_ns, end_ns) = self.range();
        if (start_ns..=end_ns).contains(&span.start_ns) && self.filter.span_matches(span) {
            let max_spans = self.query.spans_per_trace.min(MAX_SPANS_PER_TRACE) as usize;
            matches.add(span, max_spans, || matched_span(span, &self.filter));
        }
    }

    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, matches: SpanMatches) -> Option<TraceSummary> {
        let Self { query, filter, .. } = self;
        let SpanMatches { total: matched_total, earliest: matched } = matches;
        // The trace may have been deleted since the scan found it.
        let trace = if matched_total > 0 { summarize_trace(id, spans)? } else { return None };
        let trace = TraceSummary { matched, matched_total, ..trace };
        let within_max = query.max_trace_ns == 0 || trace.duration_ns <= query.max_trace_ns;
        (trace.duration_ns >= query.min_trace_ns && within_max && filter.trace_matches(&trace))
            .then_some(trace)
    }
}

/// Converts a condition to TraceQL if it can be evaluated on columns.
fn prefilter_expr(condition: &SpanCondition) -> Option<Expr> {
    let attribute = match &condition.field {
        SpanField::Resource(key) => Attribute::Named(Scope::Resource, key.clone()),
        SpanField::Name => Attribute::Intrinsic(Intrinsic::Name),
        SpanField::Duration => Attribute::Intrinsic(Intrinsic::Duration),
        _ => return None,
    };
    let op = match condition.op {
        ComparisonOp::Equal => Op::Equal,
        ComparisonOp::GreaterOrEqual => Op::GreaterOrEqual,
        ComparisonOp::LessOrEqual => Op::LessOrEqual,
        _ => return None,
    };
    let value = match &condition.value {
        ConditionValue::Text(text) if !condition.is_substring => Value::Text(text.clone().into()),
        ConditionValue::Int(number) => Value::Int(*number),
        _ => return None,
    };
    Some(Expr::Binary(op, Box::new(Expr::Attribute(attribute)), Box::new(Expr::Value(value))))
}

/// Returns whether every span that passes [`prefilter_expr`] satisfies the condition.
fn has_exact_prefilter(condition: &SpanCondition) -> bool {
    // Only TraceQL treats a missing service name as an empty string.
    let may_match_missing_value = match &condition.value {
        ConditionValue::Text(text) => text.is_empty() || condition.op != ComparisonOp::Equal,
        _ => false,
    };
    !may_match_missing_value && prefilter_expr(condition).is_some()
}

/// Returns the key and value of a Jaeger tag condition that Bloom filters can decide.
fn required_string_tag(condition: &SpanCondition) -> Option<(&str, &str)> {
    let (SpanField::Anywhere(key), ConditionValue::Text(text)) = (&condition.field, &condition.value) else {
        return None;
    };

    // Bloom filters do not contain numbers and booleans, which the text may also match.
    let is_string = text.parse::<f64>().is_err() && text.to_ascii_lowercase().parse::<bool>().is_err();
    let is_equality = condition.op == ComparisonOp::Equal && !condition.is_substring;
    (is_equality && is_string && is_plain_tag(key)).then_some((key, text))
}

fn matched_span(record: &SpanRecord, filter: &ConditionFilter) -> MatchedSpan {
    MatchedSpan {
        span_id: record.span_id,
        name: span::name(&record.span).to_owned(),
        start_ns: record.start_ns,
        duration_ns: record.end_ns.saturating_sub(record.start_ns),
        attributes: filter.selected_attributes(record),
    }
}

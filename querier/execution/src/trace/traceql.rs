//! Evaluates TraceQL searches on single traces.

use tricord_fragment::trace::{MatchedSpan, SpanSet, TraceSummary, TraceqlSearch};
use tricord_model::TraceId;
use tricord_storage::{self as storage, traces::TraceRun};
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Stage};
use tricord_traceql::referenced_attributes::stage_attributes;
use tricord_traceql::search::{Spanset, SpansetPipeline};
use tricord_traceql::selected_attributes::SelectedAttributes;
use tricord_traceql::spans::{SpanSource, TraceTree};
use tricord_traceql::value::Value;

use super::super::{Error, invalid};
use super::batch::ScanBatch;
use super::projection::Projection;
use super::records::encode_key_value;
use super::search::{
    MAX_SPANS_PER_TRACE, SpanMatches, TRACE_REACH_NS, TraceMatcher, end_or_unbounded, summarize_trace,
};

pub(super) fn parse_stages(text: &str) -> Result<Vec<Stage>, Error> {
    match tricord_traceql::parse(text).map_err(|error| invalid(error.to_string()))?.body {
        Body::Spans(stages) => Ok(stages),
        Body::Series(_) => Err(invalid("expected a search query, got a metrics query")),
    }
}

/// A TraceQL search that is ready for evaluation.
pub(super) struct TraceqlMatcher {
    query: TraceqlSearch,
    pipeline: SpansetPipeline,
    selection: SelectedAttributes,
    projection: Projection,
}

impl TraceMatcher for TraceqlMatcher {
    fn range(&self) -> (u64, u64) {
        // A trace that overlaps the range may have started before it.
        (self.query.start_ns.saturating_sub(TRACE_REACH_NS), end_or_unbounded(self.query.end_ns))
    }

    fn limit(&self) -> u32 {
        self.query.limit
    }

    fn prefilter(&self) -> Option<&SpanFilter> {
        self.pipeline.required_filter()
    }

    fn projection(&self) -> &Projection {
        &self.projection
    }

    fn narrow_traces(
        &self,
        batch: &ScanBatch<'_>,
        traces: &[TraceRun],
    ) -> Result<Option<Vec<TraceRun>>, storage::Error> {
        if self.pipeline.is_span_local() {
            return Ok(None);
        }
        Ok(Some(batch.trace_runs(&self.pipeline.narrow_rows(batch, batch.trace_rows(traces))?)))
    }

    fn can_match_outside_range(&self) -> bool {
        true
    }

    fn evaluate(&self, id: &TraceId, spans: &dyn SpanSource, _: SpanMatches) -> Option<TraceSummary> {
        let headers = || (0..spans.span_count()).map(|index| spans.header(index));
        let start_ns = headers().map(|header| header.start_ns).min()?;
        let end_ns = headers().map(|header| header.end_ns).fold(start_ns, u64::max);
        if start_ns > end_or_unbounded(self.query.end_ns) || end_ns < self.query.start_ns {
            return None;
        }

        let tree = TraceTree::new(spans);
        let sets = self.pipeline.run(spans, &tree);
        if sets.is_empty() {
            return None;
        }

        let sets = sets.into_iter().map(|set| self.build_span_set(set, spans, &tree)).collect();
        Some(TraceSummary { sets, ..summarize_trace(id, spans)? })
    }
}

impl TraceqlMatcher {
    /// Compiles a search.
    ///
    /// # Errors
    /// Returns `Invalid` if the query is malformed or is a metrics query.
    pub(super) fn new(query: &TraceqlSearch) -> Result<Self, Error> {
        let stages = parse_stages(&query.query)?;
        Ok(Self {
            query: query.clone(),
            pipeline: SpansetPipeline::new(&stages),
            selection: SelectedAttributes::new(&stages),
            projection: Projection::new(stage_attributes(&stages)),
        })
    }

    fn build_span_set(&self, set: Spanset, source: &dyn SpanSource, tree: &TraceTree<'_>) -> SpanSet {
        let max_spans = self.query.spans_per_set.min(MAX_SPANS_PER_TRACE) as usize;
        let total = u32::try_from(set.spans.len()).unwrap_or(u32::MAX);
        let spans = set
            .spans
            .into_iter()
            .take(max_spans)
            .map(|index| self.build_matched_span(index as usize, source, tree));
        let attributes = set.attributes.iter().map(|(name, values)| encode_key_value(name, values)).collect();
        SpanSet { spans: spans.collect(), total, attributes }
    }

    fn build_matched_span(&self, index: usize, source: &dyn SpanSource, tree: &TraceTree<'_>) -> MatchedSpan {
        let header = source.header(index);
        let mut span = MatchedSpan {
            span_id: header.id,
            start_ns: header.start_ns,
            duration_ns: header.end_ns.saturating_sub(header.start_ns),
            ..MatchedSpan::default()
        };

        for (attribute, values) in self.selection.values_for_span(source, tree, index) {
            match (attribute, values.items.first()) {
                (Attribute::Intrinsic(Intrinsic::Name), Some(Value::Text(name))) => {
                    span.name = name.clone().into_owned();
                }
                (Attribute::Intrinsic(field), _) => {
                    span.attributes.push(encode_key_value(field.name(), &values))
                }
                (Attribute::Named(_, name), _) => span.attributes.push(encode_key_value(name, &values)),
                (Attribute::OfParent(_) | Attribute::Tag(_), _) => {
                    span.attributes.push(encode_key_value(&attribute.label(), &values))
                }
            }
        }
        span
    }
}

//! Assembles the complete analysis of a trace.

use tricord_api::types::trace_analysis::TraceAnalysis;
use tricord_engine::Error;

use super::TraceAnalyzer;
use super::anomalies::{list_async_spans, list_clock_shifts, list_links, list_lost_spans};
use super::critical_path::summarize_critical_path;
use super::errors::summarize_failures;
use super::gaps::summarize_gaps;
use super::self_time::summarize_self_times;
use super::summary::ListLimit;
use crate::source_links::SourceLinkOverride;

/// Builds the report.
///
/// # Errors
/// [`Error::Internal`] if a stored span is not valid OTLP.
pub fn summarize_trace(
    analyzer: &TraceAnalyzer<'_>,
    limit: &ListLimit,
    overrides: &[SourceLinkOverride],
) -> Result<TraceAnalysis, Error> {
    let other_roots = analyzer.tree.roots.iter().skip(1).copied().collect();
    Ok(TraceAnalysis {
        overview: analyzer.overview(),
        critical_path: summarize_critical_path(analyzer, limit),
        failures: summarize_failures(analyzer, limit, overrides)?,
        own_time: summarize_self_times(analyzer, limit),
        call_gaps: summarize_gaps(analyzer, limit),
        lost_spans: list_lost_spans(analyzer, limit),
        asynchronous: list_async_spans(analyzer, limit),
        links: list_links(analyzer, limit),
        clock_shifts: list_clock_shifts(analyzer, limit),
        other_roots: limit
            .truncate(other_roots)
            .into_iter()
            .map(|root| analyzer.summarize_span(root))
            .collect(),
    })
}

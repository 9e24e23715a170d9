//! The response body of the trace analysis endpoint.

use serde::Serialize;
use tricord_proxy_engine::Error;

use super::TraceAnalyzer;
use super::anomalies::{AsyncSpan, ClockShift, LinkSummary, LostSpanSummary};
use super::critical_path::CriticalPath;
use super::errors::FailureReport;
use super::gaps::{GapSummary, summarize_gaps};
use super::self_time::SelfTimeReport;
use super::summary::{ListLimit, SpanSummary, TraceOverview};
use crate::source_links::SourceLinkOverride;

/// Report on where a trace spent its time and what failed. A list that exceeds the limit loses its least
/// important entries.
#[derive(Debug, Serialize)]
pub struct TraceAnalysis {
    #[serde(flatten)]
    overview: TraceOverview,
    critical_path: CriticalPath,
    #[serde(flatten)]
    failures: FailureReport,
    own_time: SelfTimeReport,
    call_gaps: Vec<GapSummary>,
    lost_spans: Vec<LostSpanSummary>,
    asynchronous: Vec<AsyncSpan>,
    links: Vec<LinkSummary>,
    clock_shifts: Vec<ClockShift>,
    /// Roots of the span trees other than the main span's tree.
    other_roots: Vec<SpanSummary>,
}

impl TraceAnalysis {
    /// Builds the report.
    ///
    /// # Errors
    /// [`Error::Internal`] if a stored span is not valid OTLP.
    pub fn new(
        analyzer: &TraceAnalyzer<'_>,
        limit: &ListLimit,
        overrides: &[SourceLinkOverride],
    ) -> Result<Self, Error> {
        let other_roots = analyzer.tree.roots.iter().skip(1).copied().collect();
        Ok(Self {
            overview: analyzer.overview(),
            critical_path: CriticalPath::new(analyzer, limit),
            failures: FailureReport::new(analyzer, limit, overrides)?,
            own_time: SelfTimeReport::new(analyzer, limit),
            call_gaps: summarize_gaps(analyzer, limit),
            lost_spans: LostSpanSummary::collect(analyzer, limit),
            asynchronous: AsyncSpan::collect(analyzer, limit),
            links: LinkSummary::collect(analyzer, limit),
            clock_shifts: ClockShift::collect(analyzer, limit),
            other_roots: limit
                .truncate(other_roots)
                .into_iter()
                .map(|root| analyzer.summarize_span(root))
                .collect(),
        })
    }
}

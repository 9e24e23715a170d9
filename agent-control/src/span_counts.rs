//! Decides from its selectors or table scans whether a query can count spans.

use std::sync::LazyLock;

use tricord_correlation::Period;
use tricord_fragment::sql::{ScanColumn, StoredTable, TableColumn, TableScan};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{METRIC_NAME, Matcher, SERVICE_GRAPH_PREFIX, SPAN_METRICS_PREFIX};
use tricord_promql::ast::Expr;

/// The names of the metrics that count spans.
static METRIC_NAMES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut names = Vec::new();
    for counter in ["calls", "size"] {
        names.push(format!("{SPAN_METRICS_PREFIX}_{counter}_total"));
    }
    for counter in ["request", "request_failed", "unpaired_spans"] {
        names.push(format!("{SERVICE_GRAPH_PREFIX}{counter}_total"));
    }
    for suffix in ["", "_bucket", "_count", "_sum"] {
        names.push(format!("{SPAN_METRICS_PREFIX}_latency{suffix}"));
        names.push(format!("{SERVICE_GRAPH_PREFIX}request_client_seconds{suffix}"));
        names.push(format!("{SERVICE_GRAPH_PREFIX}request_server_seconds{suffix}"));
    }
    names
});

/// The data from which a response counts spans.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountSource {
    /// Only stored spans.
    Spans,
    /// Span metrics or the service graph, and possibly stored spans.
    SpanMetrics,
}

/// Returns whether a selector accepts the name of a metric that counts spans.
#[must_use]
pub fn selects_span_metrics(matchers: &[Matcher]) -> bool {
    let name_matchers = || matchers.iter().filter(|matcher| matcher.name == METRIC_NAME);
    METRIC_NAMES.iter().any(|name| name_matchers().all(|matcher| matcher.matches(name)))
}

/// Returns whether [`selects_span_metrics`] holds for a selector of `expr`.
#[must_use]
pub fn reads_span_metrics(expr: &Expr) -> bool {
    expr.selectors().iter().any(|selector| selects_span_metrics(&selector.matchers))
}

/// Returns the source and the time range of the span counts that a SQL scan can read, if any.
#[must_use]
pub fn find_scanned_counts(scan: &TableScan) -> Option<(CountSource, Period)> {
    let name_column = ScanColumn::Table(TableColumn::Name);
    let accepts = |name: &String| {
        let mut conditions = scan.conditions.iter().filter(|condition| condition.column == name_column);
        conditions.all(|condition| condition.test.accepts(Some(name.as_str())))
    };

    let source = match scan.table {
        StoredTable::Spans => CountSource::Spans,
        StoredTable::Samples if METRIC_NAMES.iter().any(accepts) => CountSource::SpanMetrics,
        StoredTable::Samples | StoredTable::Logs => return None,
    };
    Some((source, Period { start_ms: scan.start_ns / NANOS_PER_MS, end_ms: scan.end_ns / NANOS_PER_MS }))
}

//! Finds the newest traces and log lines that are attached to alerts as evidence. A missing shard fails the
//! query.

use std::collections::BTreeMap;
use std::ops::Range;

use tricord_fragment::trace::{TraceSummary, TraceqlSearch};
use tricord_logql::ast::Expr;
use tricord_model::{Tenant, TraceId, protobuf};

use crate::engine::Engine;
use crate::error::Error;
use crate::logql::LogQueryExecutor;
use crate::plan::logql::{self as plan, LogRange};
use crate::rules::create_context;
use crate::traceql::TraceQueryExecutor;

const NANOS_PER_MS: i64 = 1_000_000;

/// Summary of a trace that matches an evidence query.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvidenceTrace {
    /// The trace ID in hexadecimal.
    pub id: String,
    /// Time from the earliest span start to the latest span end.
    pub duration_ms: u64,
    /// The attributes that the query selects from the first matching span, keyed by unscoped name.
    pub attributes: BTreeMap<String, String>,
}

impl From<TraceSummary> for EvidenceTrace {
    fn from(summary: TraceSummary) -> Self {
        let span = summary.sets.first().and_then(|set| set.spans.first());
        let pairs = span.map(|span| span.attributes.as_slice()).unwrap_or_default().iter();
        let pair = |pair: &Vec<u8>| {
            Some((protobuf::text(pair, 1).to_owned(), protobuf::value_text(pair)?.into_owned()))
        };
        Self {
            id: TraceId(summary.trace_id).to_string(),
            duration_ms: summary.duration_ns / NANOS_PER_MS.unsigned_abs(),
            attributes: pairs.filter_map(pair).collect(),
        }
    }
}

/// Returns the newest `limit` traces that match a TraceQL query within `time_ms`.
///
/// # Errors
/// Fails if the query is invalid, exceeds a limit or times out, or if a shard is missing.
pub async fn find_newest_traces(
    engine: &Engine,
    tenants: &[Tenant],
    query: &str,
    time_ms: Range<i64>,
    limit: u32,
) -> Result<Vec<EvidenceTrace>, Error> {
    let to_nanos = |ms: i64| ms.max(0).unsigned_abs().saturating_mul(NANOS_PER_MS.unsigned_abs());
    let query = TraceqlSearch {
        query: query.to_owned(),
        start_ns: to_nanos(time_ms.start),
        end_ns: to_nanos(time_ms.end),
        limit,
        spans_per_set: 1,
    };
    let executor = TraceQueryExecutor::start(engine, create_context(engine, tenants)?).await?;
    let result = executor.search_traceql(query).await?;
    Ok(result.items.into_iter().map(EvidenceTrace::from).collect())
}

/// Returns the newest `limit` lines that match a LogQL query within `time_ms`.
///
/// # Errors
/// Fails if the query is invalid, exceeds a limit or times out, or if a shard is missing.
pub async fn find_newest_lines(
    engine: &Engine,
    tenants: &[Tenant],
    query: &str,
    time_ms: Range<i64>,
    limit: u32,
) -> Result<Vec<String>, Error> {
    let to_nanos = |ms: i64| ms.saturating_mul(NANOS_PER_MS);
    let range = LogRange { start_ns: to_nanos(time_ms.start), end_ns: to_nanos(time_ms.end) };
    let context = create_context(engine, tenants)?;
    let Expr::Log(log) = tricord_logql::parse(query)? else {
        return Err(Error::BadData("expected a log query, but got a metric query".to_owned()));
    };
    let executor = LogQueryExecutor::start(engine, context).await?;
    let result = executor.query_lines(plan::build_lines_query(&log, range, limit, false)).await?;
    Ok(result.lines.into_iter().map(|line| line.text).collect())
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value::Value};
    use prost::Message;
    use tricord_fragment::trace::{MatchedSpan, SpanSet};

    use super::*;

    #[test]
    fn selected_attributes_are_keyed_by_name() {
        let value = Some(AnyValue { value: Some(Value::StringValue("1.2".to_owned())) });
        let pair = KeyValue { key: "service.version".to_owned(), value, ..KeyValue::default() };
        let span = MatchedSpan { attributes: vec![pair.encode_to_vec()], ..MatchedSpan::default() };
        let summary = TraceSummary {
            trace_id: [0x1f; 16],
            duration_ns: 2_500_000,
            sets: vec![SpanSet { spans: vec![span], ..SpanSet::default() }],
            ..TraceSummary::default()
        };
        let expected = EvidenceTrace {
            id: "1f".repeat(16),
            duration_ms: 2,
            attributes: BTreeMap::from([("service.version".to_owned(), "1.2".to_owned())]),
        };
        assert_eq!(EvidenceTrace::from(summary), expected);
    }
}

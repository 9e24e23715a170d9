//! The table function `logql`, for log queries and metric queries.

use std::collections::BTreeMap;

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use tricord_engine::Error;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql::{LogRange, align_steps, build_lines_query};
use tricord_fragment::log::{LineLabels, LogCursor, LogLines, LogLinesQuery};
use tricord_logql::ast::Expr;
use tricord_logql::metric::{MetricSeries, MetricValue};
use tricord_sql::json::pairs_json;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, MAX_BATCH_ROWS, Row, build_schema, stream_rows};

/// If a page exceeds a query limit, the next attempt requests its number of lines divided by this value.
const PAGE_SHRINK_DIVISOR: u32 = 8;

pub(super) fn lines_schema() -> SchemaRef {
    build_schema([("time", timestamp_type()), ("labels", TEXT), ("line", TEXT), ("time_ns", DataType::Int64)])
}

pub(super) fn series_schema() -> SchemaRef {
    build_schema([("time", timestamp_type()), ("labels", TEXT), ("value", DataType::Float64)])
}

/// The state of a log query, which is read in pages from the oldest line.
struct PageReader {
    request: ScanRequest,
    /// The query of the next page, or `None` after the last page.
    query: Option<LogLinesQuery>,
    /// Whether a shard was missing. Later pages do not wait for it again.
    is_partial: bool,
}

pub(super) async fn fetch_lines(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let (text, (start_ns, end_ns)) = (arguments.text("query")?, arguments.range_ns()?);
    // The parser is recursive, so it runs on the same threads as for the Loki API.
    let plan = request.scope.call(move |_, _| async move {
        let Expr::Log(log) = tricord_logql::parse(&text)? else {
            let message = "a metric query needs a step; use logql(query, start, end, step)";
            return Err(Error::BadData(message.to_owned()));
        };
        Ok(build_lines_query(&log, LogRange { start_ns, end_ns }, MAX_BATCH_ROWS as u32, true))
    });
    let mut query = plan.await?;
    query.cursor = Some(LogCursor { time_ns: start_ns, stream: 0, preceding_lines: 0 });
    let reader = PageReader { request, query: Some(query), is_partial: false };
    Ok(stream::try_unfold(reader, read_next_page).try_flatten().boxed())
}

async fn read_next_page(mut reader: PageReader) -> Result<Option<(BatchStream, PageReader)>> {
    let Some(mut query) = reader.query.take() else { return Ok(None) };
    let is_partial = reader.is_partial;
    let read = reader.request.scope.call(move |engine, context| async move {
        let context = if is_partial { context.without_shard_wait() } else { context };
        loop {
            let executor = LogQueryExecutor::start(&engine, context.clone()).await?;
            let result = executor.query_lines(query.clone()).await;
            match result {
                Ok(page) => return Ok((page, query, executor.finish())),
                Err(Error::Execution(_)) if query.limit > 1 => {
                    query.limit = query.limit.div_ceil(PAGE_SHRINK_DIVISOR);
                }
                Err(error) => return Err(error),
            }
        }
    });
    let (page, query, (missing, resources)): (LogLines, LogLinesQuery, _) = read.await?;
    reader.is_partial |= !missing.is_empty();
    reader.request.scope.report_missing(missing);
    if page.lines.len() >= query.limit as usize
        && let Some(last) = page.lines.last()
    {
        let cursor =
            LogCursor { time_ns: last.time_ns, stream: last.stream, preceding_lines: last.ordinal + 1 };
        reader.query = Some(LogLinesQuery { start_ns: last.time_ns, cursor: Some(cursor), ..query });
    }
    let batches = stream_rows(&reader.request, line_rows(page), resources);
    Ok(Some((batches, reader)))
}

fn line_rows(page: LogLines) -> impl Iterator<Item = Row> {
    let labels: Vec<Cell> = page.labels.iter().map(line_labels_cell).collect();
    page.lines.into_iter().map(move |line| {
        let labels = labels.get(line.labels_index as usize).cloned().unwrap_or(Cell::Null);
        vec![Cell::Integer(line.time_ns), labels, Cell::text(line.text), Cell::Integer(line.time_ns)]
    })
}

/// As in the Loki API, parsed labels override structured metadata, which overrides stream labels.
fn line_labels_cell(labels: &LineLabels) -> Cell {
    let pairs = labels.stream.iter().chain(&labels.metadata).chain(&labels.parsed);
    let merged: BTreeMap<&str, &str> = pairs.map(|(name, value)| (name.as_str(), value.as_str())).collect();
    Cell::text(pairs_json(merged))
}

pub(super) async fn fetch_series(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let (text, (start_ns, end_ns)) = (arguments.text("query")?, arguments.range_ns()?);
    let steps = align_steps(LogRange { start_ns, end_ns }, arguments.step_ms()? * NANOS_PER_MS);
    let run = request.scope.call(move |engine, context| async move {
        let Expr::Metric(expr) = tricord_logql::parse(&text)? else {
            return Err(Error::BadData("a log query has no step; use logql(query, start, end)".to_owned()));
        };
        let executor = LogQueryExecutor::start(&engine, context).await?;
        let value = executor.evaluate(expr, steps).await?;
        executor.reserve_for_result(&value)?;
        Ok((value, executor.finish()))
    });
    let (value, (missing, resources)) = run.await?;
    request.scope.report_missing(missing);
    let series = match value {
        MetricValue::Series(series) => series,
        MetricValue::Scalar(value) => {
            let points = steps.times().map(|time_ns| (time_ns, value)).collect();
            vec![MetricSeries { labels: Vec::new(), points }]
        }
    };
    Ok(stream_rows(&request, series.into_iter().flat_map(series_rows), resources))
}

fn series_rows(series: MetricSeries) -> impl Iterator<Item = Row> {
    let pairs = series.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let labels = Cell::text(pairs_json(pairs));
    let points = series.points.into_iter();
    points.map(move |(time_ns, value)| vec![Cell::Integer(time_ns), labels.clone(), Cell::Float(value)])
}

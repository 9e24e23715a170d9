//! `/api/v1/logs/export`: streams all lines that match a query, as one JSON object per line.
//!
//! The next page is fetched only after the client has read the previous one, so an export of any size uses
//! the memory of one page, and stops when the client disconnects. Each page covers a time range that is sized
//! so that all of its lines should fit. With a longer range, every shard would read many lines that the page
//! limit then discards. A final status object, the trailer, reports how the export ended.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::header;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::{Stream, stream};
use serde_json::{Value, json};
use tricord_api::Opaque;
use tricord_api::types::logs::LogExportParams;
use tricord_engine::Error;
use tricord_engine::plan::logql::{self as plan, LogRange};
use tricord_engine::resources::QueryResources;
use tricord_engine::scatter::{MissingShard, describe_missing};
use tricord_fragment::log::{LogCursor, LogLines, LogLinesQuery};
use tricord_logql::ast::Expr;
use tricord_logql::parse;

use super::cursor::{format_cursor, line_position, next_position, parse_cursor, time_position};
use super::{params, render};
use crate::api::context::RequestContext;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::state::Proxy;

/// Maximum number of lines in the first page.
const FIRST_PAGE_LINES: u32 = 2000;
/// Later pages are sized to contain about this many bytes.
const TARGET_PAGE_BYTES: u64 = 8 << 20;
/// Maximum growth from one page to the next, because later lines may be longer.
const MAX_PAGE_GROWTH_FACTOR: u64 = 8;
/// Minimum time range of a page.
const MIN_PAGE_DURATION_NS: i64 = 1_000_000;
/// Time for the error trailer to reach the client before the connection is aborted.
const CLOSE_GRACE_PERIOD: Duration = Duration::from_millis(200);

/// The state of a running export.
struct LogExport {
    proxy: Proxy,
    context: RequestContext,
    /// The query of the most recent page, with `cursor` set to the start of the next page.
    query: LogLinesQuery,
    /// The time range that remains to be exported.
    range: LogRange,
    /// The length of the next page's time range.
    page_duration_ns: i64,
    /// Maximum number of lines in the next page.
    page_line_limit: u32,
    /// Number of lines left until the request's `limit`.
    remaining_lines: u64,
    exported_lines: u64,
    /// The cursor of the last exported line.
    cursor: Option<String>,
    /// Whether the export continues when shards are unavailable.
    allows_partial: bool,
    missing: Vec<MissingShard>,
    /// The memory reservation for the page that is being sent.
    resources: QueryResources,
    started: Instant,
    state: ExportState,
}

/// Determines what the response body yields next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExportState {
    Streaming,
    /// The body is complete.
    Finished,
    /// The export failed, and the connection is about to be aborted.
    Aborting,
}

/// `GET|POST /api/v1/logs/export`
pub(in crate::api) async fn export(call: ApiCall, request: LogExportParams) -> ApiResult<Opaque> {
    let mut export = LogExport::from_request(call, &request)?;
    // Fetch the first lines before responding, so that an early failure gets an ordinary error response.
    let first =
        export.next_chunk().await.inspect_err(|error| export.record_outcome(error.kind().as_str()))?;
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok(TypedReply::from_response(
        (headers, Body::from_stream(export.into_body_stream(first))).into_response(),
    ))
}

impl LogExport {
    fn from_request(call: ApiCall, request: &LogExportParams) -> Result<Self, Error> {
        let ApiCall { proxy, context, .. } = call;
        let params = &context.params;
        let Expr::Log(log) = parse(&request.lines.query)? else {
            return Err(Error::BadData("export requires a log query, not a metric query".to_owned()));
        };
        let forward = request.direction.is_empty() || params::is_forward(params)?;
        let cursor = match request.cursor.as_str() {
            "" => None,
            text => Some(parse_cursor(text).ok_or_else(|| {
                Error::invalid_parameter(
                    "cursor",
                    format!("{text:?} is not a valid cursor: use the cursor of an exported line"),
                )
            })?),
        };
        // A cursor replaces `start`, or `end` in a backward export.
        let range = match cursor {
            Some(line) if forward => {
                let end_ns =
                    params::parse_time_param(params, "end")?.unwrap_or_else(|| params::now_ns(&context));
                LogRange { start_ns: line.time_ns, end_ns }
            }
            Some(line) => params::parse_range_ending_at(&context, line.time_ns.saturating_add(1))?,
            None => params::parse_range(&context)?,
        };
        let first_ns = if forward { range.start_ns } else { range.end_ns };
        let from = match cursor {
            Some(line) => LogCursor { preceding_lines: line.preceding_lines + u64::from(forward), ..line },
            None => time_position(first_ns),
        };
        let remaining_lines = params::parse_positive_count(params, "limit", u64::MAX)?;
        let query = LogLinesQuery { cursor: Some(from), ..plan::build_lines_query(&log, range, 0, forward) };
        Ok(Self {
            proxy,
            query,
            range,
            page_duration_ns: i64::MAX,
            page_line_limit: FIRST_PAGE_LINES,
            remaining_lines,
            exported_lines: 0,
            cursor: cursor.map(format_cursor),
            allows_partial: context.allows_partial,
            missing: vec![],
            resources: QueryResources::default(),
            started: Instant::now(),
            state: ExportState::Streaming,
            context,
        })
    }

    /// Returns the next non-empty chunk of the body. The last chunk ends with the trailer.
    async fn next_chunk(&mut self) -> Result<Vec<u8>, Error> {
        loop {
            let chunk = self.render_next_page().await?;
            if !chunk.is_empty() {
                return Ok(chunk);
            }
        }
    }

    async fn render_next_page(&mut self) -> Result<Vec<u8>, Error> {
        self.resources = QueryResources::default();
        let (lines, missing, mut resources) = self.fetch_page().await?;
        if !missing.is_empty() && !self.allows_partial {
            return Err(Error::Unavailable(describe_missing(&missing)));
        }
        let (count, last) = (lines.lines.len() as u64, lines.lines.last().map(line_position));
        let mut chunk = tricord_runtime::blocking(move || render::export_lines(lines)).await;
        resources.release_permit();
        resources.resize(chunk.len() as u64, self.proxy.engine().memory())?;
        self.resources = resources;
        self.missing.extend(missing);
        self.missing.sort_unstable();
        self.missing.dedup();
        self.exported_lines += count;
        self.remaining_lines -= count;
        self.cursor = last.map(format_cursor).or_else(|| self.cursor.take());
        self.advance(last.filter(|_| count == u64::from(self.query.limit)), chunk.len() as u64);
        if count > 0 {
            // Allow twice the expected number of lines, because lines beyond the limit are read and then
            // discarded.
            let max_lines = 2 * TARGET_PAGE_BYTES * count / chunk.len() as u64;
            self.page_line_limit =
                max_lines.clamp(1, (count * MAX_PAGE_GROWTH_FACTOR).min(params::MAX_LINES)) as u32;
        }
        let is_last = self.range.start_ns >= self.range.end_ns;
        if is_last || self.remaining_lines == 0 {
            self.state = ExportState::Finished;
            let end = match (is_last, self.missing.is_empty()) {
                (false, _) => "limit",
                (true, true) => "complete",
                (true, false) => "partial",
            };
            self.record_outcome(if self.missing.is_empty() { "ok" } else { "partial" });
            self.write_trailer(&mut chunk, ("end", end));
        }
        Ok(chunk)
    }

    /// Advances past the time range of the last page, or only to `truncated_at` if the page reached its line
    /// limit there. Sizes the next page from the last page's size in `bytes`.
    fn advance(&mut self, truncated_at: Option<LogCursor>, bytes: u64) {
        let LogLinesQuery { start_ns, end_ns, forward, .. } = self.query;
        let (reached_ns, position) = match (truncated_at, forward) {
            (Some(last), true) => (last.time_ns, next_position(last)),
            (Some(last), false) => (last.time_ns.saturating_add(1), last),
            (None, _) => {
                let time_ns = if forward { end_ns } else { start_ns };
                (time_ns, time_position(time_ns))
            }
        };
        let covered_ns = if forward {
            reached_ns.saturating_sub(std::mem::replace(&mut self.range.start_ns, reached_ns))
        } else {
            std::mem::replace(&mut self.range.end_ns, reached_ns).saturating_sub(reached_ns)
        };
        self.query.cursor = Some(position);
        let growth = (TARGET_PAGE_BYTES as f64 / bytes.max(1) as f64).min(MAX_PAGE_GROWTH_FACTOR as f64);
        self.page_duration_ns = ((covered_ns as f64 * growth) as i64).max(MIN_PAGE_DURATION_NS);
    }

    /// Fetches the next page. If it exceeds a query limit, retries with fewer lines.
    async fn fetch_page(&mut self) -> Result<(LogLines, Vec<MissingShard>, QueryResources), Error> {
        let LogRange { start_ns, end_ns } = self.range;
        (self.query.start_ns, self.query.end_ns) = if self.query.forward {
            (start_ns, end_ns.min(start_ns.saturating_add(self.page_duration_ns)))
        } else {
            (start_ns.max(end_ns.saturating_sub(self.page_duration_ns)), end_ns)
        };
        loop {
            self.query.limit = u64::from(self.page_line_limit).min(self.remaining_lines) as u32;
            let executor = self.proxy.start_log_query(&self.context).await?;
            match executor.query_lines(self.query.clone()).await {
                Err(Error::Execution(_)) if self.query.limit > 1 => {
                    self.page_line_limit = self.query.limit.div_ceil(8)
                }
                lines => {
                    let lines = lines?;
                    let (missing, resources) = executor.finish();
                    return Ok((lines, missing, resources));
                }
            }
        }
    }

    /// Appends the trailer, in which `key` is `end` or `error`.
    fn write_trailer(&self, out: &mut Vec<u8>, (key, value): (&str, &str)) {
        let mut object = json!({ key: value, "lines": self.exported_lines });
        if key == "error" || value == "limit" {
            object["cursor"] = self.cursor.clone().map_or(Value::Null, Value::String);
        }
        if !self.missing.is_empty() {
            object["warning"] = describe_missing(&self.missing).into();
        }
        out.extend_from_slice(format!("{object}\n").as_bytes());
    }

    fn record_outcome(&self, outcome: &'static str) {
        self.proxy.record_query("export", outcome, self.started);
    }

    /// Returns the response body, starting with the already fetched chunk `first`.
    fn into_body_stream(self, first: Vec<u8>) -> impl Stream<Item = Result<Bytes, Error>> {
        stream::unfold((self, Some(first)), |(mut export, first)| async {
            let chunk = match (first, export.state) {
                (Some(first), _) => first,
                (None, ExportState::Streaming) => match export.next_chunk().await {
                    Ok(chunk) => chunk,
                    Err(error) => export.fail(&error),
                },
                (None, ExportState::Finished) => return None,
                (None, ExportState::Aborting) => {
                    tokio::time::sleep(CLOSE_GRACE_PERIOD).await;
                    export.state = ExportState::Finished;
                    let error = Error::Unavailable("the export is incomplete".to_owned());
                    return Some((Err(error), (export, None)));
                }
            };
            Some((Ok(chunk.into()), (export, None)))
        })
    }

    /// Returns the error trailer and schedules a connection abort, so that clients that ignore the trailer
    /// also detect the failure.
    fn fail(&mut self, error: &Error) -> Vec<u8> {
        self.record_outcome(error.kind().as_str());
        self.state = ExportState::Aborting;
        let mut chunk = Vec::new();
        self.write_trailer(&mut chunk, ("error", &error.to_string()));
        chunk
    }
}

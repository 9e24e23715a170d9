//! `/api/v1/logs/export`: streams all lines that match a query, as one JSON object per line.
//!
//! The next page is fetched only after the client has read the previous one, so an export of any size uses
//! the memory of one page, and stops when the client disconnects. Each page covers a time range that is sized
//! so that all of its lines should fit. With a longer range, every shard would read many lines that the page
//! limit then discards. A final status object, the trailer, reports how the export ended.

use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::{Stream, stream};
use serde_json::{Value, json};
use tricord_fragment::log::{LogLine, LogLines, LogLinesQuery, LogPlace};
use tricord_logql::ast::Expr;
use tricord_logql::parse;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::plan::logql::{self as plan, LogRange};
use tricord_proxy_engine::resources::QueryResources;
use tricord_proxy_engine::scatter::{MissingShard, missing_text};

use super::{params, render};
use crate::api::context::RequestContext;
use crate::api::reply::ErrorReply;
use crate::state::Proxy;

/// Maximum number of lines in the first page.
const FIRST_PAGE: u32 = 2000;
/// Later pages are sized to contain about this many bytes.
const PAGE_BYTES: u64 = 8 << 20;
/// Maximum growth from one page to the next, because later lines may be longer.
const GROWTH: u64 = 8;
/// Minimum time range of a page.
const MIN_SPAN_NS: i64 = 1_000_000;
/// Time for the error trailer to reach the client before the connection is aborted.
const FAREWELL: Duration = Duration::from_millis(200);

/// The state of a running export.
struct Export {
    proxy: Proxy,
    context: RequestContext,
    /// The query of the most recent page, with `from` set to the start of the next page.
    query: LogLinesQuery,
    /// The time range that remains to be exported.
    range: LogRange,
    /// The length of the next page's time range.
    span_ns: i64,
    /// Maximum number of lines in the next page.
    page: u32,
    /// Number of lines left until the request's `limit`.
    wanted: u64,
    lines: u64,
    /// The cursor of the last exported line.
    cursor: Option<String>,
    /// Whether the export continues when shards are unavailable.
    allows_partial: bool,
    missing: Vec<MissingShard>,
    /// The memory reservation for the page that is being sent.
    held: QueryResources,
    started: Instant,
    state: Next,
}

/// Determines what the response body yields next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Next {
    Page,
    /// The body is complete.
    End,
    /// The export failed, and the connection is about to be aborted.
    Break,
}

/// `GET|POST /api/v1/logs/export`
pub(in crate::api) async fn export(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    let mut export = Export::read(&proxy, context)?;
    // Fetch the first lines before responding, so that an early failure gets an ordinary error response.
    let first = export.text().await.inspect_err(|error| export.count(error.kind().as_str()))?;
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (header::CACHE_CONTROL, "no-store")];
    Ok((headers, Body::from_stream(export.body(first))).into_response())
}

impl Export {
    fn read(proxy: &Proxy, context: RequestContext) -> Result<Self, Error> {
        let params = &context.params;
        let Expr::Log(log) = parse(params.get("query"))? else {
            return Err(Error::BadData("only lines can be exported: give a selector".to_owned()));
        };
        let forward = params.get("direction").is_empty() || params::is_forward(params)?;
        let cursor = match params.get("cursor") {
            "" => None,
            text => Some(read_cursor(text).ok_or_else(|| {
                Error::parameter("cursor", format!("{text:?} is none: give that of an exported line"))
            })?),
        };
        // A cursor replaces `start`, or `end` in a backward export.
        let range = match cursor {
            Some(line) if forward => {
                let end_ns = params::time(params, "end")?.unwrap_or_else(|| params::now_ns(&context));
                LogRange { start_ns: line.time_ns, end_ns }
            }
            Some(line) => params::range_until(&context, line.time_ns.saturating_add(1))?,
            None => params::range(&context)?,
        };
        let first_ns = if forward { range.start_ns } else { range.end_ns };
        let from = match cursor {
            Some(line) => LogPlace { before: line.before + u64::from(forward), ..line },
            None => LogPlace { time_ns: first_ns, stream: 0, before: 0 },
        };
        let wanted = params::count(params, "limit", u64::MAX)?;
        let query = LogLinesQuery { from: Some(from), ..plan::lines(&log, range, 0, forward) };
        Ok(Self {
            proxy: proxy.clone(),
            query,
            range,
            span_ns: i64::MAX,
            page: FIRST_PAGE,
            wanted,
            lines: 0,
            cursor: cursor.map(write_cursor),
            allows_partial: !params.get("partial_response").is_empty() && !context.denies_partial(),
            missing: vec![],
            held: QueryResources::default(),
            started: Instant::now(),
            state: Next::Page,
            context,
        })
    }

    /// Returns the next non-empty chunk of the body. The last chunk ends with the trailer.
    async fn text(&mut self) -> Result<Vec<u8>, Error> {
        loop {
            let text = self.page().await?;
            if !text.is_empty() {
                return Ok(text);
            }
        }
    }

    async fn page(&mut self) -> Result<Vec<u8>, Error> {
        self.held = QueryResources::default();
        let (lines, missing, mut held) = self.ask().await?;
        if !missing.is_empty() && !self.allows_partial {
            return Err(Error::Unavailable(missing_text(&missing)));
        }
        let (count, last) = (lines.lines.len() as u64, lines.lines.last().map(place));
        let mut text =
            tricord_runtime::blocking(move || render::exported(lines, |line| write_cursor(place(line))))
                .await;
        held.release_permit();
        held.resize(text.len() as u64, self.proxy.engine().memory())?;
        self.held = held;
        self.missing.extend(missing);
        self.missing.sort_unstable();
        self.missing.dedup();
        self.lines += count;
        self.wanted -= count;
        self.cursor = last.map(write_cursor).or_else(|| self.cursor.take());
        self.go_on(last.filter(|_| count == u64::from(self.query.limit)), text.len() as u64);
        if count > 0 {
            // Allow twice the expected number of lines, because lines beyond the limit are read and then
            // discarded.
            let fitting = 2 * PAGE_BYTES * count / text.len() as u64;
            self.page = fitting.clamp(1, (count * GROWTH).min(params::MAX_LINES)) as u32;
        }
        let is_last = self.range.start_ns >= self.range.end_ns;
        if is_last || self.wanted == 0 {
            self.state = Next::End;
            let end = match (is_last, self.missing.is_empty()) {
                (false, _) => "limit",
                (true, true) => "complete",
                (true, false) => "partial",
            };
            self.count(if self.missing.is_empty() { "ok" } else { "partial" });
            self.say(&mut text, ("end", end));
        }
        Ok(text)
    }

    /// Advances past the time range of the last page, or only to `truncated_at` if the page reached its line
    /// limit there. Sizes the next page from the last page's size in `bytes`.
    fn go_on(&mut self, cut: Option<LogPlace>, bytes: u64) {
        let LogLinesQuery { start_ns, end_ns, forward, .. } = self.query;
        let (reached_ns, place) = match (cut, forward) {
            (Some(last), true) => (last.time_ns, LogPlace { before: last.before + 1, ..last }),
            (Some(last), false) => (last.time_ns.saturating_add(1), last),
            (None, _) => {
                let time_ns = if forward { end_ns } else { start_ns };
                (time_ns, LogPlace { time_ns, stream: 0, before: 0 })
            }
        };
        let took_ns = match forward {
            true => reached_ns.saturating_sub(std::mem::replace(&mut self.range.start_ns, reached_ns)),
            false => std::mem::replace(&mut self.range.end_ns, reached_ns).saturating_sub(reached_ns),
        };
        self.query.from = Some(place);
        let times = (PAGE_BYTES as f64 / bytes.max(1) as f64).min(GROWTH as f64);
        self.span_ns = ((took_ns as f64 * times) as i64).max(MIN_SPAN_NS);
    }

    /// Fetches the next page. If it exceeds a query limit, retries with fewer lines.
    async fn ask(&mut self) -> Result<(LogLines, Vec<MissingShard>, QueryResources), Error> {
        let LogRange { start_ns, end_ns } = self.range;
        (self.query.start_ns, self.query.end_ns) = match self.query.forward {
            true => (start_ns, end_ns.min(start_ns.saturating_add(self.span_ns))),
            false => (start_ns.max(end_ns.saturating_sub(self.span_ns)), end_ns),
        };
        loop {
            self.query.limit = u64::from(self.page).min(self.wanted) as u32;
            let logs = self.proxy.logs(&self.context).await?;
            match logs.lines(self.query.clone()).await {
                Err(Error::Execution(_)) if self.query.limit > 1 => self.page = self.query.limit.div_ceil(8),
                lines => {
                    let lines = lines?;
                    let (missing, held) = logs.finish();
                    return Ok((lines, missing, held));
                }
            }
        }
    }

    /// Appends the trailer, in which `key` is `end` or `error`.
    fn say(&self, out: &mut Vec<u8>, (how, why): (&str, &str)) {
        let mut object = json!({ how: why, "lines": self.lines });
        if how == "error" || why == "limit" {
            object["cursor"] = self.cursor.clone().map_or(Value::Null, Value::String);
        }
        if !self.missing.is_empty() {
            object["warning"] = missing_text(&self.missing).into();
        }
        out.extend_from_slice(format!("{object}\n").as_bytes());
    }

    fn count(&self, outcome: &'static str) {
        self.proxy.count("export", outcome, self.started);
    }

    /// Returns the response body, starting with the already fetched chunk `first`.
    fn body(self, first: Vec<u8>) -> impl Stream<Item = Result<Bytes, Error>> {
        stream::unfold((self, Some(first)), |(mut export, first)| async {
            let text = match (first, export.state) {
                (Some(first), _) => first,
                (None, Next::Page) => match export.text().await {
                    Ok(text) => text,
                    Err(error) => export.fail(&error),
                },
                (None, Next::End) => return None,
                (None, Next::Break) => {
                    tokio::time::sleep(FAREWELL).await;
                    export.state = Next::End;
                    let error = Error::Unavailable("the export is not complete".to_owned());
                    return Some((Err(error), (export, None)));
                }
            };
            Some((Ok(text.into()), (export, None)))
        })
    }

    /// Returns the error trailer and schedules a connection abort, so that clients that ignore the trailer
    /// also detect the failure.
    fn fail(&mut self, error: &Error) -> Vec<u8> {
        self.count(error.kind().as_str());
        self.state = Next::Break;
        let mut text = Vec::new();
        self.say(&mut text, ("error", &error.to_string()));
        text
    }
}

fn place(line: &LogLine) -> LogPlace {
    LogPlace { time_ns: line.time_ns, stream: line.stream, before: line.nth }
}

/// Formats a cursor, which identifies a line by its timestamp, its stream and its index among the lines with
/// that timestamp and stream.
fn write_cursor(LogPlace { time_ns, stream, before }: LogPlace) -> String {
    format!("{time_ns}_{stream:016x}_{before}")
}

fn read_cursor(text: &str) -> Option<LogPlace> {
    let mut parts = text.split('_');
    let (time, stream, before) = (parts.next()?, parts.next()?, parts.next()?);
    let before = before.parse().ok().filter(|before| *before < u64::MAX && parts.next().is_none())?;
    Some(LogPlace { time_ns: time.parse().ok()?, stream: u64::from_str_radix(stream, 16).ok()?, before })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursors_are_read_as_they_are_written() {
        for place in [(1_767_225_600_500_000_000, u64::MAX, 0), (-1, 7, 12_345)] {
            let place = LogPlace { time_ns: place.0, stream: place.1, before: place.2 };
            assert_eq!(read_cursor(&write_cursor(place)), Some(place));
        }
        for wrong in ["", "1", "1_2", "1_2_3_4", "x_2_3", "1_x_3", "1_2_-3", "1_2_18446744073709551615"] {
            assert_eq!(read_cursor(wrong), None, "{wrong}");
        }
    }
}

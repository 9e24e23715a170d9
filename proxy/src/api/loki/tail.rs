//! Live tail: streams new log lines over a WebSocket.
//!
//! The session polls the data nodes for the newest lines. The polled time ranges overlap because lines can
//! arrive late, and a deduplicator ensures that each line is sent once. Each poll goes through admission like
//! any other query, and holds no query permit between polls, so hundreds of tail sessions do not block other
//! queries.

mod dedup;

use std::time::{Duration, Instant};

use axum::extract::State;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use tokio::sync::OwnedSemaphorePermit;
use tricord_fragment::log::LogLines;
use tricord_logql::ast::{Expr, LogExpr};
use tricord_logql::parse;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::plan::logql::{self as plan, LogRange};
use tricord_runtime::now_ms;

use super::params;
use super::render::{self, EncodingFlags};
use super::response::LokiError;
use super::streams::group_by_stream;
use crate::api::context::RequestContext;
use crate::panics::guard_task;
use crate::response_body::BodyWriter;
use crate::state::Proxy;
use dedup::LineDeduplicator;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A line that arrives more than this long after its timestamp is not sent.
const MAX_LATENESS_NS: i64 = 15_000_000_000;
/// Maximum number of lines per message, unless more lines share one timestamp.
const PAGE_LINES: u32 = 1000;
/// Maximum value of the `delay_for` parameter.
const MAX_DELAY_MS: i64 = 5000;
/// The session ends if sending a message takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of the reason in a WebSocket close frame.
const MAX_CLOSE_REASON_BYTES: usize = 123;

/// The state of one live tail connection.
struct TailSession {
    proxy: Proxy,
    context: RequestContext,
    log: LogExpr,
    encoding: EncodingFlags,
    delay_ns: i64,
    /// Start of the time range of the next poll.
    from_ns: i64,
    page_line_limit: u32,
    deduplicator: LineDeduplicator,
    /// The warning about shards that the last poll could not read.
    warning: Option<String>,
    _permit: OwnedSemaphorePermit,
}

/// `GET /tail`
pub(super) async fn tail(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    upgrade: WebSocketUpgrade,
    context: RequestContext,
) -> Result<Response, LokiError> {
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::BadData("tail requires a log query, not a metric query".to_owned()).into());
    };
    let delay_ms = match (context.params.count("delay_for")? as i64).saturating_mul(1000) {
        delay_ms if delay_ms > MAX_DELAY_MS => {
            return Err(Error::invalid_parameter("delay_for", "must be at most 5 seconds").into());
        }
        delay_ms => delay_ms,
    };
    let (range, limit) =
        (params::parse_range(&context)?, params::parse_line_limit(&context.params, "limit")?);
    let permit = proxy.acquire_tail_permit()?;
    let (encoding, delay_ns) = (EncodingFlags::from_headers(&headers), delay_ms * 1_000_000);
    let (from_ns, deduplicator) = (range.start_ns, LineDeduplicator::default());
    let panics = proxy.metrics().panics.clone();
    let session = TailSession {
        proxy,
        context,
        log,
        encoding,
        delay_ns,
        from_ns,
        page_line_limit: PAGE_LINES,
        deduplicator,
        warning: None,
        _permit: permit,
    };
    Ok(upgrade.on_upgrade(move |socket| guard_task(session.run(socket, limit), panics)).into_response())
}

impl TailSession {
    async fn run(mut self, mut socket: WebSocket, limit: u32) {
        let mut lines = self.fetch_initial(limit).await;
        let mut reported_warning: Option<String> = None;
        loop {
            if reported_warning != self.warning {
                reported_warning.clone_from(&self.warning);
                let message = serde_json::json!({ "streams": [], "warnings": reported_warning.as_slice() });
                if !send(&mut socket, Message::text(message.to_string())).await {
                    return;
                }
            }
            let is_full = match lines {
                Ok((lines, is_full)) => {
                    let streams = group_by_stream(lines, self.encoding.should_categorize());
                    let text = (!streams.is_empty())
                        .then(|| collect_to_string(render::tail_message(streams, &self.encoding)));
                    if let Some(Ok(text)) = text
                        && !send(&mut socket, Message::text(text)).await
                    {
                        return;
                    }
                    is_full
                }
                // Retry at the next poll, so that the user does not have to restart the tail.
                Err(error) if error.retryable() => false,
                Err(error) => return close_with_error(&mut socket, &error).await,
            };
            if !is_full && !wait_for_next_poll(&mut socket).await {
                return;
            }
            lines = self.fetch_new().await;
        }
    }

    /// Returns the newest `limit` lines, oldest first. The second value is the "page was full" flag of
    /// `fetch_new`, and is always `false` here.
    async fn fetch_initial(&mut self, limit: u32) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let mut lines = self.query_lines(range, limit, false).await?;
        lines.lines.reverse();
        // Do not fetch the older lines that the limit excluded, and do not resend the returned lines.
        self.from_ns = match lines.lines.first() {
            Some(first) if lines.lines.len() >= limit as usize => {
                first.time_ns.max(until_ns - MAX_LATENESS_NS)
            }
            _ => self.from_ns.max(until_ns - MAX_LATENESS_NS),
        };
        let lines = self.deduplicator.dedup(lines, self.from_ns);
        Ok((lines, false))
    }

    /// Returns the lines that have not been sent yet, and whether the page was full, in which case more may
    /// be available.
    async fn fetch_new(&mut self) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let lines = self.query_lines(range, self.page_line_limit, true).await?;
        let last_ns = lines.lines.last().map(|line| line.time_ns);
        let is_full = lines.lines.len() >= self.page_line_limit as usize;
        let from_ns = match last_ns {
            // The page is at its maximum size and all its lines share one timestamp. Skip the remaining lines
            // with that timestamp, or the tail would never advance.
            Some(last_ns)
                if is_full
                    && last_ns == self.from_ns
                    && u64::from(self.page_line_limit) == params::MAX_LINES =>
            {
                last_ns + 1
            }
            Some(last_ns) if is_full => last_ns,
            _ => self.from_ns.max(until_ns - MAX_LATENESS_NS),
        };
        // If all lines of a full page share one timestamp, enlarge the page. Otherwise every poll would
        // return the same lines.
        self.page_line_limit = match is_full && from_ns == self.from_ns {
            true => (self.page_line_limit * 2).min(params::MAX_LINES as u32),
            false => PAGE_LINES,
        };
        let lines = self.deduplicator.dedup(lines, from_ns);
        self.from_ns = from_ns;
        Ok((lines, is_full))
    }

    fn until_ns(&self) -> i64 {
        now_ms().saturating_mul(1_000_000).saturating_sub(self.delay_ns)
    }

    async fn query_lines(&mut self, range: LogRange, limit: u32, forward: bool) -> Result<LogLines, Error> {
        let context = RequestContext { now_ms: now_ms(), ..self.context.clone() };
        let executor = self.proxy.start_log_query(&context).await?;
        let lines = executor.query_lines(plan::build_lines_query(&self.log, range, limit, forward)).await?;
        self.warning = executor.warning();
        Ok(lines)
    }
}

fn collect_to_string(mut writer: BodyWriter) -> Result<String, Error> {
    let mut text = Vec::new();
    while writer(&mut text)? {}
    String::from_utf8(text).map_err(|error| Error::Internal(error.to_string()))
}

/// Sends a message. Returns `false` if the client has disconnected or the write timed out.
async fn send(socket: &mut WebSocket, message: Message) -> bool {
    matches!(tokio::time::timeout(WRITE_TIMEOUT, socket.send(message)).await, Ok(Ok(())))
}

async fn close_with_error(socket: &mut WebSocket, error: &Error) {
    let mut reason = error.to_string();
    while reason.len() > MAX_CLOSE_REASON_BYTES {
        reason.pop();
    }
    let frame = CloseFrame { code: close_code::ERROR, reason: reason.into() };
    send(socket, Message::Close(Some(frame))).await;
}

/// Waits for the poll interval, then pings the client to keep the connection alive. Returns `false` if the
/// client has disconnected.
async fn wait_for_next_poll(socket: &mut WebSocket) -> bool {
    let deadline = tokio::time::Instant::from_std(Instant::now() + POLL_INTERVAL);
    loop {
        match tokio::time::timeout_at(deadline, socket.recv()).await {
            Err(_) => return send(socket, Message::Ping(Default::default())).await,
            Ok(None | Some(Err(_) | Ok(Message::Close(_)))) => return false,
            Ok(Some(Ok(_))) => {}
        }
    }
}

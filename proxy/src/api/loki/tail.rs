//! Live tail: streams new log lines over a WebSocket.
//!
//! The session polls the data nodes for the newest lines. The polled time ranges overlap because lines can
//! arrive late, and a deduplicator ensures that each line is sent once. Each poll goes through admission like
//! any other query, and holds no query permit between polls, so hundreds of tail sessions do not block other
//! queries.

mod seen;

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
use super::response::Failure;
use super::streams::by_stream;
use crate::api::context::RequestContext;
use crate::outgoing::Parts;
use crate::panics::guard_task;
use crate::state::Proxy;
use seen::Seen;

const PAUSE: Duration = Duration::from_secs(1);
/// A line that arrives later than this is not sent.
const LATE_NS: i64 = 15_000_000_000;
/// Maximum number of lines per message, unless more lines share one timestamp.
const PAGE: u32 = 1000;
/// Maximum value of the `delay_for` parameter.
const MAX_DELAY_MS: i64 = 5000;
/// The session ends if sending a message takes longer than this.
const PATIENCE: Duration = Duration::from_secs(60);
/// Maximum length of the reason in a WebSocket close frame.
const MAX_REASON_BYTES: usize = 123;

/// The state of one live tail connection.
struct Tail {
    proxy: Proxy,
    context: RequestContext,
    log: LogExpr,
    form: EncodingFlags,
    delay_ns: i64,
    /// Start of the time range of the next poll.
    from_ns: i64,
    page: u32,
    seen: Seen,
    /// The warning about shards that the last poll could not read.
    warning: Option<String>,
    _room: OwnedSemaphorePermit,
}

/// `GET /tail`
pub(super) async fn tail(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    upgrade: WebSocketUpgrade,
    context: RequestContext,
) -> Result<Response, Failure> {
    let Expr::Log(log) = parse(context.params.get("query"))? else {
        return Err(Error::BadData("only lines can be followed: give a selector".to_owned()).into());
    };
    let delay_ms = match (context.params.count("delay_for")? as i64).saturating_mul(1000) {
        delay_ms if delay_ms > MAX_DELAY_MS => {
            return Err(Error::parameter("delay_for", "at most 5 seconds are allowed").into());
        }
        delay_ms => delay_ms,
    };
    let (range, limit) = (params::range(&context)?, params::lines(&context.params, "limit")?);
    let room = proxy.acquire_tail_permit()?;
    let (form, delay_ns) = (EncodingFlags::read(&headers), delay_ms * 1_000_000);
    let (from_ns, seen) = (range.start_ns, Seen::default());
    let panics = proxy.metrics().panics.clone();
    let tail =
        Tail { proxy, context, log, form, delay_ns, from_ns, page: PAGE, seen, warning: None, _room: room };
    Ok(upgrade.on_upgrade(move |socket| guard_task(tail.run(socket, limit), panics)).into_response())
}

impl Tail {
    async fn run(mut self, mut socket: WebSocket, limit: u32) {
        let mut lines = self.first(limit).await;
        let mut reported: Option<String> = None;
        loop {
            if reported != self.warning {
                reported.clone_from(&self.warning);
                let message = serde_json::json!({ "streams": [], "warnings": reported.as_slice() });
                if !send(&mut socket, Message::text(message.to_string())).await {
                    return;
                }
            }
            let is_full = match lines {
                Ok((lines, is_full)) => {
                    let streams = by_stream(lines, self.form.categorizes());
                    let text = (!streams.is_empty()).then(|| text(render::tail(streams, &self.form)));
                    if let Some(Ok(text)) = text
                        && !send(&mut socket, Message::text(text)).await
                    {
                        return;
                    }
                    is_full
                }
                // Retry at the next poll, so that the user does not have to restart the tail.
                Err(error) if error.retryable() => false,
                Err(error) => return close(&mut socket, &error).await,
            };
            if !is_full && !rest(&mut socket).await {
                return;
            }
            lines = self.next().await;
        }
    }

    /// Returns the newest `limit` lines, oldest first.
    async fn first(&mut self, limit: u32) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let mut lines = self.ask(range, limit, false).await?;
        lines.lines.reverse();
        // Do not fetch the older lines that the limit excluded, and do not resend the returned lines.
        self.from_ns = match lines.lines.first() {
            Some(first) if lines.lines.len() >= limit as usize => first.time_ns.max(until_ns - LATE_NS),
            _ => self.from_ns.max(until_ns - LATE_NS),
        };
        let lines = self.seen.fresh(lines, self.from_ns);
        Ok((lines, false))
    }

    /// Returns the lines that have not been sent yet, and whether the page was full, in which case more may
    /// be available.
    async fn next(&mut self) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let lines = self.ask(range, self.page, true).await?;
        let last_ns = lines.lines.last().map(|line| line.time_ns);
        let is_full = lines.lines.len() >= self.page as usize;
        let from_ns = match last_ns {
            // Even the largest page holds only one timestamp. Skip its remaining lines, or the tail would
            // never advance.
            Some(last_ns)
                if is_full && last_ns == self.from_ns && u64::from(self.page) == params::MAX_LINES =>
            {
                last_ns + 1
            }
            Some(last_ns) if is_full => last_ns,
            _ => self.from_ns.max(until_ns - LATE_NS),
        };
        // If all lines of a full page share one timestamp, enlarge the page. Otherwise every poll would
        // return the same lines.
        self.page = match is_full && from_ns == self.from_ns {
            true => (self.page * 2).min(params::MAX_LINES as u32),
            false => PAGE,
        };
        let lines = self.seen.fresh(lines, from_ns);
        self.from_ns = from_ns;
        Ok((lines, is_full))
    }

    fn until_ns(&self) -> i64 {
        now_ms().saturating_mul(1_000_000).saturating_sub(self.delay_ns)
    }

    async fn ask(&mut self, range: LogRange, limit: u32, forward: bool) -> Result<LogLines, Error> {
        let context = RequestContext { now_ms: now_ms(), ..self.context.clone() };
        let logs = self.proxy.logs(&context).await?;
        let lines = logs.lines(plan::lines(&self.log, range, limit, forward)).await?;
        self.warning = logs.warning();
        Ok(lines)
    }
}

fn text(mut parts: Parts) -> Result<String, Error> {
    let mut text = Vec::new();
    while parts(&mut text)? {}
    String::from_utf8(text).map_err(|error| Error::Internal(error.to_string()))
}

/// Sends a message. Returns `false` if the client has disconnected or the write timed out.
async fn send(socket: &mut WebSocket, message: Message) -> bool {
    matches!(tokio::time::timeout(PATIENCE, socket.send(message)).await, Ok(Ok(())))
}

async fn close(socket: &mut WebSocket, error: &Error) {
    let mut reason = error.to_string();
    while reason.len() > MAX_REASON_BYTES {
        reason.pop();
    }
    let frame = CloseFrame { code: close_code::ERROR, reason: reason.into() };
    send(socket, Message::Close(Some(frame))).await;
}

/// Waits for the poll interval, then pings the client to keep the connection alive. Returns `false` if the
/// client has disconnected.
async fn rest(socket: &mut WebSocket) -> bool {
    let until = tokio::time::Instant::from_std(Instant::now() + PAUSE);
    loop {
        match tokio::time::timeout_at(until, socket.recv()).await {
            Err(_) => return send(socket, Message::Ping(Default::default())).await,
            Ok(None | Some(Err(_) | Ok(Message::Close(_)))) => return false,
            Ok(Some(Ok(_))) => {}
        }
    }
}

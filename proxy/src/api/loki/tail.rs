//! `tail`: new lines over a websocket, as they come.
//!
//! Data nodes are asked for the newest lines again and again. What is asked for overlaps, since lines come late; each is
//! sent once. A round has its turn as any query, and none while it waits, so that hundreds who watch keep nobody else
//! waiting.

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

/// How long a round waits for the next one.
const PAUSE: Duration = Duration::from_secs(1);
/// How late a line may come and still be sent.
const LATE_NS: i64 = 15_000_000_000;
/// The lines of one message, but where one moment has more.
const PAGE: u32 = 1000;
/// The longest wait that a client may ask for.
const MAX_DELAY_MS: i64 = 5000;
/// A client that takes nothing for so long is given up.
const PATIENCE: Duration = Duration::from_secs(60);
/// The most bytes of a reason that fit the frame which closes a websocket.
const MAX_REASON_BYTES: usize = 123;

/// What is watched.
struct Tail {
    proxy: Proxy,
    context: RequestContext,
    log: LogExpr,
    form: EncodingFlags,
    delay_ns: i64,
    /// From here on lines are still looked for.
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
                // Whoever watches would rather wait than look for the button again.
                Err(error) if error.retryable() => false,
                Err(error) => return close(&mut socket, &error).await,
            };
            if !is_full && !rest(&mut socket).await {
                return;
            }
            lines = self.next().await;
        }
    }

    /// The newest lines before now, oldest first.
    async fn first(&mut self, limit: u32) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let mut lines = self.ask(range, limit, false).await?;
        lines.lines.reverse();
        // Lines that were cut off are not made up for, and those that are shown are not shown again.
        self.from_ns = match lines.lines.first() {
            Some(first) if lines.lines.len() >= limit as usize => first.time_ns.max(until_ns - LATE_NS),
            _ => self.from_ns.max(until_ns - LATE_NS),
        };
        let lines = self.seen.fresh(lines, self.from_ns);
        Ok((lines, false))
    }

    /// The lines that have come since, and whether there are more of them.
    async fn next(&mut self) -> Result<(LogLines, bool), Error> {
        let until_ns = self.until_ns();
        let range = LogRange { start_ns: self.from_ns.min(until_ns), end_ns: until_ns };
        let lines = self.ask(range, self.page, true).await?;
        let last_ns = lines.lines.last().map(|line| line.time_ns);
        let is_full = lines.lines.len() >= self.page as usize;
        let from_ns = match last_ns {
            // Even the largest page holds only one timestamp. Skip its remaining lines, or the tail would never advance.
            Some(last_ns)
                if is_full && last_ns == self.from_ns && u64::from(self.page) == params::MAX_LINES =>
            {
                last_ns + 1
            }
            Some(last_ns) if is_full => last_ns,
            _ => self.from_ns.max(until_ns - LATE_NS),
        };
        // A page full of one moment would come again and again.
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

/// A whole text of parts.
fn text(mut parts: Parts) -> Result<String, Error> {
    let mut text = Vec::new();
    while parts(&mut text)? {}
    String::from_utf8(text).map_err(|error| Error::Internal(error.to_string()))
}

/// Sends a message; whether the client still listens.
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

/// Waits for the next round, and shows the client that the connection lives; whether the client still listens.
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

//! `/loki/api/v1/tail`: live tail over a WebSocket, in Loki's format.

use std::time::Instant;

use axum::extract::State;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use tricord_auth::RevocationWatcher;
use tricord_engine::Error;

use super::poller::TailPoller;
use super::{POLL_INTERVAL, WRITE_TIMEOUT};
use crate::api::context::RequestContext;
use crate::api::loki::render::{self, EncodingFlags};
use crate::api::loki::response::LokiError;
use crate::api::loki::streams::group_by_stream;
use crate::panics::guard_task;
use crate::response_body::BodyWriter;
use crate::state::Proxy;

/// Maximum length of the reason in a WebSocket close frame.
const MAX_CLOSE_REASON_BYTES: usize = 123;

/// `GET /tail`
pub(in crate::api::loki) async fn tail_over_websocket(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    watcher: RevocationWatcher,
    upgrade: WebSocketUpgrade,
    context: RequestContext,
) -> Result<Response, LokiError> {
    let poller = TailPoller::new(&proxy, context)?;
    let (encoding, panics) = (EncodingFlags::from_headers(&headers), proxy.metrics().panics.clone());

    let serve = move |mut socket: WebSocket| async move {
        tokio::select! {
            () = run(poller, &mut socket, encoding) => {}
            reason = watcher.revoked() => close(&mut socket, close_code::POLICY, reason.to_string()).await,
        }
    };
    Ok(upgrade.on_upgrade(move |socket| guard_task(serve(socket), panics)).into_response())
}

async fn run(mut poller: TailPoller, socket: &mut WebSocket, encoding: EncodingFlags) {
    let mut reported_warning: Option<String> = None;
    loop {
        let lines = poller.poll().await;
        let warning = match &lines {
            Err(error) if error.retryable() => Some(error.to_string()),
            _ => poller.warning().map(str::to_owned),
        };
        if reported_warning != warning {
            reported_warning = warning;
            let message = serde_json::json!({ "streams": [], "warnings": reported_warning.as_slice() });
            if !send(socket, Message::text(message.to_string())).await {
                return;
            }
        }
        let has_backlog = match lines {
            Ok(lines) => {
                let _memory = poller.take_memory();
                let streams = group_by_stream(lines, encoding.should_categorize());
                let text = (!streams.is_empty())
                    .then(|| collect_to_string(render::tail_message(streams, &encoding)));
                if let Some(Ok(text)) = text
                    && !send(socket, Message::text(text)).await
                {
                    return;
                }
                poller.has_backlog()
            }
            // Retry at the next poll, so that the user does not have to restart the tail.
            Err(error) if error.retryable() => false,
            Err(error) => return close(socket, close_code::ERROR, error.to_string()).await,
        };
        if !has_backlog && !wait_for_next_poll(socket).await {
            return;
        }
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

async fn close(socket: &mut WebSocket, code: u16, mut reason: String) {
    while reason.len() > MAX_CLOSE_REASON_BYTES {
        reason.pop();
    }
    let frame = CloseFrame { code, reason: reason.into() };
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

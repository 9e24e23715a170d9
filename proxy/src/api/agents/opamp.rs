//! `/v1/opamp`: the HTTP and WebSocket transports of OpAMP.

use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::State;
use axum::extract::ws::{Message, WebSocket, WebSocketUpgrade};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use tokio::time::timeout;
use tricord_agent_control::{AgentMessage, MAX_MESSAGE_BYTES, encode_error};
use tricord_auth::RevocationWatcher;
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_model::Tenant;

use crate::api::context::{header_text, read_tenants};
use crate::api::reply::{ErrorReply, error_response_with_body};
use crate::api::request_body::read_request_body;
use crate::panics::guard_task;
use crate::response_body::WRITE_TIMEOUT;
use crate::state::Proxy;

const CONTENT_TYPE: &str = "application/x-protobuf";
/// The byte that precedes each message on a WebSocket. Early versions of the protocol omit it.
const SOCKET_HEADER: &[u8] = &[0];
const SOCKET_BUFFER_BYTES: usize = 4096;
/// An idle socket is pinged at this interval. Each pong marks the agent as seen and delivers policy changes.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const MAX_UNANSWERED_PINGS: u32 = 12;
/// Agents must reconnect after this time, so that their client certificates are checked again.
const MAX_SOCKET_AGE: Duration = Duration::from_secs(3600);

/// `POST /v1/opamp`
pub(super) async fn poll(State(proxy): State<Proxy>, headers: HeaderMap, body: Body) -> Response {
    let content_type = [(header::CONTENT_TYPE, CONTENT_TYPE)];
    match exchange(&proxy, &headers, body).await {
        Ok(response) => (content_type, response).into_response(),
        Err(error) => error_response_with_body(&error, |_| (content_type, encode_error(&error))),
    }
}

async fn exchange(proxy: &Proxy, headers: &HeaderMap, body: Body) -> Result<Vec<u8>, Error> {
    if !header_text(headers, "content-type").starts_with(CONTENT_TYPE) {
        return Err(Error::BadData(format!("unsupported Content-Type; use {CONTENT_TYPE}")));
    }
    let tenants = read_tenants(headers)?;
    let message = {
        let mut memory = QueryResources::default();
        let declared_bytes = body.size_hint().upper().unwrap_or(u64::MAX);
        memory.resize(declared_bytes.min(MAX_MESSAGE_BYTES as u64), proxy.engine().memory())?;
        let body = read_request_body(headers, body, MAX_MESSAGE_BYTES).await;
        AgentMessage::decode(
            &body.map_err(|reason| Error::BadData(format!("invalid OpAMP message: {reason}")))?,
        )?
    };
    Ok(proxy.control_plane().handle_message(tenants.single()?, &message).await?.encode())
}

/// `GET /v1/opamp`
pub(super) async fn connect(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    watcher: RevocationWatcher,
    upgrade: WebSocketUpgrade,
) -> Result<Response, ErrorReply> {
    // CORS does not apply to WebSockets, so any web page could otherwise read configurations.
    if headers.contains_key(header::ORIGIN) {
        return Err(Error::BadData("browsers cannot use OpAMP; remove the Origin header".to_owned()).into());
    }
    let tenant = read_tenants(&headers)?.single()?.clone();
    let permit = proxy.acquire_agent_socket_permit(&tenant)?;
    let panics = proxy.metrics().panics.clone();
    let serve = move |mut socket: WebSocket| async move {
        tokio::select! {
            _ = timeout(MAX_SOCKET_AGE, serve_socket(&proxy, &tenant, &mut socket)) => {}
            _ = watcher.revoked() => {}
            () = proxy.shutdown().cancelled() => {}
        }
        send(&mut socket, Message::Close(None)).await;
        drop(permit);
    };
    let upgrade = upgrade
        .read_buffer_size(SOCKET_BUFFER_BYTES)
        .max_frame_size(MAX_MESSAGE_BYTES)
        .max_message_size(MAX_MESSAGE_BYTES);
    Ok(upgrade.on_upgrade(move |socket| guard_task(serve(socket), panics)))
}

/// Serves one agent until the connection fails or a message cannot be handled.
async fn serve_socket(proxy: &Proxy, tenant: &Tenant, socket: &mut WebSocket) -> Option<()> {
    let (mut keepalive, mut unanswered_pings) = (None::<AgentMessage>, 0);
    while unanswered_pings < MAX_UNANSWERED_PINGS {
        let Ok(frame) = timeout(PING_INTERVAL, socket.recv()).await else {
            unanswered_pings += 1;
            send(socket, Message::Ping(Bytes::new())).await?;
            continue;
        };
        let (message, needs_response) = match (frame?.ok()?, &keepalive) {
            (Message::Binary(data), _) => {
                (AgentMessage::decode(data.strip_prefix(SOCKET_HEADER).unwrap_or(&data[..])), true)
            }
            (Message::Ping(_) | Message::Pong(_), Some(keepalive)) => (Ok(keepalive.clone()), false),
            (Message::Ping(_) | Message::Pong(_), None) => continue,
            (Message::Text(_) | Message::Close(_), _) => return None,
        };
        unanswered_pings = 0;
        keepalive = message.as_ref().ok().map(AgentMessage::to_keepalive);
        let response = match message {
            Ok(message) => proxy.control_plane().handle_message(tenant, &message).await,
            Err(error) => Err(error),
        };
        match response {
            Ok(response) if response.is_empty() && !needs_response => {}
            Ok(response) => send(socket, to_frame(&response.encode())).await?,
            Err(error) => return send(socket, to_frame(&encode_error(&error))).await,
        }
    }
    None
}

fn to_frame(message: &[u8]) -> Message {
    Message::Binary([SOCKET_HEADER, message].concat().into())
}

async fn send(socket: &mut WebSocket, message: Message) -> Option<()> {
    timeout(WRITE_TIMEOUT, socket.send(message)).await.ok()?.ok()
}

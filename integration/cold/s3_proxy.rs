//! An HTTP proxy in front of an S3 server that records requests, and fails or holds them on demand.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use axum::Router;
use axum::extract::{DefaultBodyLimit, State};
use axum::http::header::{RANGE, TRANSFER_ENCODING};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_testkit::http_client_builder;

use crate::mock_server::serve;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum S3Operation {
    Get,
    Put,
    List,
    Delete,
    /// A write or a read with which a data node tests its access, or checks the identity or ownership of the location.
    Probe,
}

#[derive(Clone, Debug)]
pub(super) struct S3Request {
    pub(super) operation: S3Operation,
    /// The requested bytes. The range is empty if the request has no `Range` header.
    pub(super) range: Range<u64>,
}

impl S3Request {
    fn new(method: &Method, uri: &Uri, headers: &HeaderMap) -> Self {
        let path = uri.path();
        let is_probe =
            path.ends_with("/probe") || path.ends_with("/initialized") || path.contains("/claims/");
        let operation = match method.as_str() {
            "PUT" | "GET" if is_probe => S3Operation::Probe,
            "PUT" => S3Operation::Put,
            "POST" | "DELETE" => S3Operation::Delete,
            _ if uri.query().is_some_and(|query| query.contains("list-type")) => S3Operation::List,
            _ => S3Operation::Get,
        };
        Self { operation, range: parse_range(headers).unwrap_or(0..0) }
    }

    pub(super) fn requested_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }
}

fn parse_range(headers: &HeaderMap) -> Option<Range<u64>> {
    let (first, last) = headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()? + 1)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultEffect {
    /// Responds with 503.
    Fail,
    /// Responds with 403.
    Deny,
    /// Does not forward the request until the fault ends.
    HoldRequest,
    /// Forwards the request, but does not respond until the fault ends.
    HoldResponse,
}

#[derive(Clone, Copy)]
pub(super) struct S3Fault {
    pub(super) effect: FaultEffect,
    pub(super) applies_to: fn(&S3Request) -> bool,
}

struct ProxyState {
    target: String,
    client: reqwest::Client,
    requests: Mutex<Vec<S3Request>>,
    fault: watch::Sender<Option<S3Fault>>,
    /// Whether the current fault has held a request or a response.
    has_held: AtomicBool,
}

pub(super) struct S3Proxy {
    pub(super) address: String,
    state: Arc<ProxyState>,
}

impl S3Proxy {
    /// Starts a proxy to `target` (`host:port`), which runs until the test ends.
    pub(super) async fn start(target: &str) -> Result<Self> {
        let state = Arc::new(ProxyState {
            target: target.to_owned(),
            client: http_client_builder().no_proxy().build()?,
            requests: Mutex::default(),
            fault: watch::Sender::new(None),
            has_held: AtomicBool::new(false),
        });
        let router =
            Router::new().fallback(handle).layer(DefaultBodyLimit::disable()).with_state(Arc::clone(&state));
        let address = serve(router).await?.to_string();
        Ok(Self { address, state })
    }

    /// Replaces the current fault, and releases the requests that it holds.
    pub(super) fn set_fault(&self, fault: Option<S3Fault>) {
        self.state.has_held.store(false, Ordering::SeqCst);
        self.state.fault.send_replace(fault);
    }

    /// Checks that the current fault has held a request or a response.
    pub(super) fn check_held(&self) -> Result<()> {
        ensure!(self.state.has_held.load(Ordering::SeqCst), "no request was held");
        Ok(())
    }

    pub(super) fn clear_requests(&self) {
        self.state.requests.lock().clear();
    }

    /// Returns the requests of one operation since the last call of [`S3Proxy::clear_requests`].
    pub(super) fn requests(&self, operation: S3Operation) -> Vec<S3Request> {
        self.state.requests.lock().iter().filter(|request| request.operation == operation).cloned().collect()
    }
}

async fn handle(
    State(state): State<Arc<ProxyState>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let request = S3Request::new(&method, &uri, &headers);
    let mut faults = state.fault.subscribe();
    let fault = *faults.borrow_and_update();
    let effect = fault.filter(|fault| (fault.applies_to)(&request)).map(|fault| fault.effect);
    state.requests.lock().push(request);
    match effect {
        Some(FaultEffect::Fail) => return StatusCode::SERVICE_UNAVAILABLE.into_response(),
        Some(FaultEffect::Deny) => return StatusCode::FORBIDDEN.into_response(),
        Some(FaultEffect::HoldRequest) => hold(&state, &mut faults).await,
        _ => {}
    }
    // The signature covers the `Host` header, so all headers are forwarded unchanged.
    let upstream = state.client.request(method, format!("http://{}{uri}", state.target)).headers(headers);
    let response = forward(upstream.body(body)).await;
    if effect == Some(FaultEffect::HoldResponse) {
        hold(&state, &mut faults).await;
    }
    response.unwrap_or_else(|_| StatusCode::BAD_GATEWAY.into_response())
}

async fn hold(state: &ProxyState, faults: &mut watch::Receiver<Option<S3Fault>>) {
    state.has_held.store(true, Ordering::SeqCst);
    let _ = faults.changed().await;
}

async fn forward(request: reqwest::RequestBuilder) -> Result<Response> {
    let response = request.send().await?;
    let (status, mut headers) = (response.status(), response.headers().clone());
    headers.remove(TRANSFER_ENCODING);
    Ok((status, headers, response.bytes().await?).into_response())
}

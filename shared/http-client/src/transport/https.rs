//! An HTTPS client for `server_name` and `proxy_connect_header`.
//!
//! reqwest always sends the URL's host as SNI, and adds a proxy's headers to plain HTTP requests, where they can
//! reach the target. This client combines the libraries that reqwest uses, without those two restrictions.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use http::Uri;
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use reqwest::header::{self, HeaderMap, HeaderValue};
use reqwest::{Body, Request, Response};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tower::Service;

use super::{CONNECT_TIMEOUT, TransportSettings, USER_AGENT};
use crate::response::{describe_causes, error_message};

/// Idle time before the first TCP keepalive probe, and the time between probes. reqwest uses the same value.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

type ConnectError = Box<dyn Error + Send + Sync>;
/// A connection to the target or its proxy. It is encrypted only if the proxy has an `https` URL.
type TargetStream = MaybeHttpsStream<TokioIo<TcpStream>>;

/// A connection pool for `https` URLs.
pub(crate) struct HttpsClient(Client<HttpsConnector<TargetConnector>, Body>);

impl HttpsClient {
    pub(crate) fn new(settings: &TransportSettings, tls: ClientConfig) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_keepalive(Some(KEEPALIVE_INTERVAL));
        tcp.set_keepalive_interval(Some(KEEPALIVE_INTERVAL));

        // A tunnel is opened with HTTP/1.1.
        let mut proxy_tls = tls.clone();
        proxy_tls.alpn_protocols.clear();
        let target = TargetConnector {
            proxy: HttpsConnector::from((tcp.clone(), proxy_tls)),
            direct: tcp,
            matcher: Arc::new(settings.proxy.matcher()),
            connect_headers: settings.connect_headers.iter().cloned().collect(),
        };

        let connector = match settings.tls.server_name.clone() {
            Some(name) => {
                HttpsConnector::new(target, tls, true, Arc::new(FixedServerNameResolver::new(name)))
            }
            None => HttpsConnector::from((target, tls)),
        };
        let mut builder = Client::builder(TokioExecutor::new());
        builder
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(settings.idle_timeout);
        if !settings.reuses_connections {
            builder.pool_max_idle_per_host(0);
        }
        Self(builder.build(connector))
    }

    /// Sends a request. The response does not have the request's URL.
    pub(crate) async fn execute(&self, request: Request) -> Result<Response, String> {
        let mut request = http::Request::<Body>::try_from(request).map_err(error_message)?;
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
        request.headers_mut().entry(header::ACCEPT).or_insert(HeaderValue::from_static("*/*"));

        match self.0.request(request).await {
            Ok(response) => Ok(Response::from(response.map(Body::wrap))),
            // The outer error names only the kind of failure.
            Err(error) => Err(describe_causes(error.source().unwrap_or(&error))),
        }
    }
}

/// Connects to a target, through a tunnel if a proxy applies to it.
#[derive(Clone)]
struct TargetConnector {
    direct: HttpConnector,
    proxy: HttpsConnector<HttpConnector>,
    matcher: Arc<Matcher>,
    connect_headers: HeaderMap,
}

impl Service<Uri> for TargetConnector {
    type Response = TargetStream;
    type Error = ConnectError;
    type Future = Pin<Box<dyn Future<Output = Result<TargetStream, ConnectError>> + Send>>;

    /// The inner connectors are always ready.
    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), ConnectError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let Some(proxy) = self.matcher.intercept(&target) else {
            let connecting = self.direct.call(target);
            return Box::pin(async move {
                connecting.await.map(MaybeHttpsStream::Http).map_err(ConnectError::from)
            });
        };

        let mut tunnel =
            Tunnel::new(proxy.uri().clone(), self.proxy.clone()).with_headers(self.connect_headers.clone());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        let connecting = tunnel.call(target);
        Box::pin(async move { connecting.await.map_err(ConnectError::from) })
    }
}

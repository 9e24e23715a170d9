//! A load balancer that rotates between three hosts, and hides their TLS and authentication from the client.
//!
//! It listens on 127.0.0.1, and forwards to the same port of a host. It has its own thread, because a test may block
//! its runtime while a child process sends requests.

use std::collections::BTreeMap;
use std::net::{self, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result};
use axum::body::{Body, to_bytes};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HeaderValue};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Version};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::oneshot;

use crate::client::crypto_provider;

/// The addresses of the hosts.
pub(crate) const HOSTS: [&str; 3] = ["127.0.0.2", "127.0.0.3", "127.0.0.4"];
/// The user `operator` with the password `secret`.
const CREDENTIALS: &str = "Basic b3BlcmF0b3I6c2VjcmV0";

type HostClient = Client<HttpsConnector<HttpConnector>, Body>;

/// The protocol of a port, which determines the unit of rotation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Protocol {
    /// Each HTTP request, gRPC call or WebSocket goes to the next host, with TLS and credentials.
    Http,
    /// Each connection goes to the next host unchanged.
    Tcp,
    /// Each datagram goes to the next host unchanged.
    Udp,
}

/// A running balancer. Dropping it closes its ports and connections.
#[derive(Debug)]
pub(crate) struct Balancer {
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Balancer {
    /// Binds `ports` and starts forwarding. The certificates of the hosts must be signed by the CA in `ca_file`.
    pub(crate) async fn start(ports: Vec<(Protocol, u16)>, ca_file: &Path) -> Result<Self> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(ca_file)?)?;
        let tls = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();

        let (stop, stopped) = oneshot::channel::<()>();
        let (report_start, started) = oneshot::channel::<Result<()>>();
        let serve = async move {
            let _ = report_start.send(listen(&ports, &tls));
            let _ = stopped.await;
        };
        let thread = thread::spawn(move || {
            if let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() {
                runtime.block_on(serve);
            }
        });

        let balancer = Self { running: Some((stop, thread)) };
        started.await.context("cannot start the balancer's runtime")??;
        Ok(balancer)
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

fn listen(ports: &[(Protocol, u16)], tls: &ClientConfig) -> Result<()> {
    for &(protocol, port) in ports {
        let address = (Ipv4Addr::LOCALHOST, port);
        let bind_error = || format!("the balancer cannot bind port {port}");
        let backend = Arc::new(Backend::new(port, tls));

        if matches!(protocol, Protocol::Udp) {
            let socket = net::UdpSocket::bind(address).with_context(bind_error)?;
            socket.set_nonblocking(true)?;
            tokio::spawn(forward_datagrams(UdpSocket::from_std(socket)?, backend));
        } else {
            let listener = net::TcpListener::bind(address).with_context(bind_error)?;
            listener.set_nonblocking(true)?;
            tokio::spawn(accept_connections(TcpListener::from_std(listener)?, protocol, backend));
        }
    }
    Ok(())
}

/// One port of all hosts.
struct Backend {
    port: u16,
    turn: AtomicUsize,
    http1: HostClient,
    http2: HostClient,
}

impl Backend {
    fn new(port: u16, tls: &ClientConfig) -> Self {
        let client = |is_http2: bool| -> HostClient {
            let mut tls = tls.clone();
            tls.alpn_protocols = vec![if is_http2 { b"h2".to_vec() } else { b"http/1.1".to_vec() }];
            let mut tcp = HttpConnector::new();
            tcp.enforce_http(false);
            tcp.set_nodelay(true);
            Client::builder(TokioExecutor::new()).http2_only(is_http2).build(HttpsConnector::from((tcp, tls)))
        };
        Self { port, turn: AtomicUsize::new(0), http1: client(false), http2: client(true) }
    }

    fn next_host(&self) -> &'static str {
        HOSTS[self.turn.fetch_add(1, Ordering::Relaxed) % HOSTS.len()]
    }

    async fn send(&self, host: &str, mut request: Request<Body>) -> Result<Response<Body>> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        let url = format!("https://{host}:{}{path}", self.port);
        *request.uri_mut() = url.parse()?;
        request.headers_mut().insert(AUTHORIZATION, HeaderValue::from_static(CREDENTIALS));

        let client = if request.version() == Version::HTTP_2 { &self.http2 } else { &self.http1 };
        Ok(client.request(request).await?.map(Body::new))
    }
}

async fn forward_datagrams(socket: UdpSocket, backend: Arc<Backend>) {
    let mut datagram = vec![0; 1 << 16];
    while let Ok(length) = socket.recv(&mut datagram).await {
        let _ = socket.send_to(&datagram[..length], (backend.next_host(), backend.port)).await;
    }
}

async fn accept_connections(listener: TcpListener, protocol: Protocol, backend: Arc<Backend>) {
    while let Ok((client, _)) = listener.accept().await {
        let _ = client.set_nodelay(true);
        if matches!(protocol, Protocol::Http) {
            tokio::spawn(serve_http(client, Arc::clone(&backend)));
        } else {
            tokio::spawn(forward_connection(client, backend.next_host(), backend.port));
        }
    }
}

async fn forward_connection(mut client: TcpStream, host: &'static str, port: u16) {
    let Ok(mut server) = TcpStream::connect((host, port)).await else { return };
    let _ = server.set_nodelay(true);
    let _ = copy_bidirectional(&mut client, &mut server).await;
}

async fn serve_http(client: TcpStream, backend: Arc<Backend>) {
    let service =
        service_fn(move |request: Request<Incoming>| route(Arc::clone(&backend), request.map(Body::new)));
    let builder = auto::Builder::new(TokioExecutor::new());
    let _ = builder.serve_connection_with_upgrades(TokioIo::new(client), service).await;
}

/// Handles one request. An error aborts the request, as the failure of a server would.
async fn route(backend: Arc<Backend>, request: Request<Body>) -> Result<Response<Body>> {
    if request.uri().path().ends_with("/-/reload") {
        return broadcast(&backend, request).await;
    }
    if request.uri().path() == "/metrics" {
        return sum_metrics(&backend).await;
    }
    forward_request(&backend, request).await
}

/// Returns each series of `/metrics`, summed over the hosts.
async fn sum_metrics(backend: &Backend) -> Result<Response<Body>> {
    let mut sums: BTreeMap<String, f64> = BTreeMap::new();
    for host in HOSTS {
        let response = backend.send(host, Request::get("/metrics").body(Body::empty())?).await?;
        let body = to_bytes(response.into_body(), usize::MAX).await?;

        for line in std::str::from_utf8(&body)?.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').context("a series has no value")?;
            *sums.entry(series.to_owned()).or_default() += value.parse::<f64>()?;
        }
    }

    let lines: Vec<String> = sums.iter().map(|(series, sum)| format!("{series} {sum}\n")).collect();
    Ok(Response::new(Body::from(lines.concat())))
}

async fn forward_request(backend: &Backend, mut request: Request<Body>) -> Result<Response<Body>> {
    let client_upgrade = hyper::upgrade::on(&mut request);
    let mut response = backend.send(backend.next_host(), request).await?;

    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let server_upgrade = hyper::upgrade::on(&mut response);
        tokio::spawn(async move {
            let (Ok(client), Ok(server)) = tokio::join!(client_upgrade, server_upgrade) else { return };
            let _ = copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await;
        });
    }
    Ok(response)
}

/// Sends a request without its body to every host. Returns the response with the highest status code.
async fn broadcast(backend: &Backend, request: Request<Body>) -> Result<Response<Body>> {
    let (head, _) = request.into_parts();
    let mut responses = Vec::new();
    for host in HOSTS {
        responses.push(backend.send(host, Request::from_parts(head.clone(), Body::empty())).await?);
    }
    responses.into_iter().max_by_key(|response| response.status().as_u16()).context("no host responded")
}

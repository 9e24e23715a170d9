//! Tests of TLS, basic authentication and the rate limit over real sockets.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tricord_auth::{Authenticator, WebConfig, WebConfigError, WebRules, crypto_provider};
use tricord_runtime::{Metrics, Shutdown};

use super::{bind, serve_http};

/// The bcrypt hash of `secret` at the minimum cost.
const PASSWORD_HASH: &str = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";

/// A certificate authority for tests.
struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { issuer: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap() }
    }

    /// Returns a certificate for `name` and its key.
    fn issue_certificate(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = vec![if name.contains(':') {
            SanType::URI(name.try_into().unwrap())
        } else {
            SanType::DnsName(name.try_into().unwrap())
        }];
        (params.signed_by(&key, &self.issuer).unwrap().pem(), key.serialize_pem())
    }

    /// Sends a request over TLS, with the certificate and key in `client_identity` if given, and returns the
    /// response.
    async fn send_tls_request(
        &self,
        address: SocketAddr,
        client_identity: Option<&(String, String)>,
    ) -> std::io::Result<String> {
        let mut roots = RootCertStore::empty();
        roots.add(self.issuer.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match client_identity {
            None => builder.with_no_client_auth(),
            Some((certificate, key)) => {
                let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                builder.with_client_auth_cert(vec![certificate], key).unwrap()
            }
        };
        let stream = TcpStream::connect(address).await?;
        let name = ServerName::try_from("tricord.test").unwrap();
        let mut stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        stream.write_all(b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        Ok(response)
    }
}

fn parse_rules(text: &str, files: &[(&str, &str)]) -> Result<WebRules, WebConfigError> {
    let files = files.iter().map(|(name, content)| (PathBuf::from(name), content.as_bytes().to_vec()));
    WebConfig::parse(text)?.build_rules(&files.collect::<BTreeMap<_, _>>())
}

async fn serve(authenticator: &Authenticator) -> SocketAddr {
    let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new().route("/", get(async || "fine")).route("/", post(async || "taken"));
    let router = router.route("/health/ready", get(async || "ready"));
    tokio::spawn(serve_http(listener, router, Shutdown::new(), authenticator.clone()));
    address
}

async fn send_request(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{request}\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = Vec::new();
    // The server may close the connection after responding, before it has read the whole request.
    let _ = stream.read_to_end(&mut response).await;
    String::from_utf8_lossy(&response).into_owned()
}

#[tokio::test]
async fn plaintext_client_can_read_tls_required_error() {
    let (ca, authenticator) = (TestCa::new(), Authenticator::default());
    let (certificate, key) = ca.issue_certificate("tricord.test");
    let files = [("c", &*certificate), ("k", &*key)];
    authenticator.set_rules(parse_rules("tls_server_config: {cert_file: c, key_file: k}", &files).unwrap());
    let mut stream = TcpStream::connect(serve(&authenticator).await).await.unwrap();
    let request = format!("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9000\r\n\r\n{}", "x".repeat(9000));
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    // Read until EOF, because clients discard a response if the connection is reset.
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("https://\n"), "{response}");
}

#[tokio::test]
async fn basic_auth_rejects_invalid_credentials() {
    let metrics = Metrics::new();
    static PROBE: tricord_auth::Route =
        tricord_auth::Route::without_path(tricord_auth::RouteAccess::Probe, &[]);
    let authenticator = Authenticator::default()
        .with_metrics(&metrics)
        .with_routes(|_, path| (path == "/health/ready").then_some(&PROBE));
    let address = serve(&authenticator).await;
    assert!(send_request(address, "GET / HTTP/1.1").await.ends_with("fine"));
    authenticator
        .set_rules(parse_rules(&format!("basic_auth_users: {{ann: '{PASSWORD_HASH}'}}"), &[]).unwrap());
    // Base64 of `ann:secret`, `ann:wrong`, `bob:secret` and a value without a user name.
    for (credentials, is_valid) in
        [("YW5uOnNlY3JldA==", true), ("YW5uOndyb25n", false), ("Ym9iOnNlY3JldA==", false), ("YW5u", false)]
    {
        // The second request checks that the cached result is the same.
        for _ in 0..2 {
            let response =
                send_request(address, &format!("GET / HTTP/1.1\r\nAuthorization: Basic {credentials}")).await;
            assert_eq!(response.ends_with("fine"), is_valid, "{credentials}: {response}");
            assert_eq!(response.contains("401") && response.contains("www-authenticate: Basic"), !is_valid);
        }
    }
    assert!(send_request(address, "GET / HTTP/1.1").await.contains("401"));
    // Concurrent requests with the same password share one comparison.
    authenticator.set_rules(
        parse_rules(
            "basic_auth_users: {ann: '$2b$11$J3x4u.LTFnDuvPQ8dLNhS.BRFn0s4NTLPg9NNs5rT7rscvHFWTVfe'}",
            &[],
        )
        .unwrap(),
    );
    let credentials = "GET / HTTP/1.1\r\nAuthorization: Basic YW5uOnNlY3JldA==";
    let responses = futures::future::join_all((0..300).map(|_| send_request(address, credentials))).await;
    assert_eq!(responses.iter().filter(|response| response.ends_with("fine")).count(), 300);
    let preflight = "OPTIONS / HTTP/1.1\r\nAccess-Control-Request-Method: GET";
    assert!(
        send_request(address, preflight).await.contains("401"),
        "preflight requests must be authenticated, because gRPC services accept any method"
    );
    assert!(send_request(address, "GET /health/ready HTTP/1.1").await.ends_with("ready"));
    let response = send_request(address, "POST / HTTP/1.1\r\nContent-Type: application/grpc").await;
    assert!(response.contains("grpc-status: 16"), "{response}");
    let (exposition, expected) = (metrics.encode(), "tricord_web_refused_total{reason=\"unknown\"} 9\n");
    assert!(exposition.contains(expected), "{exposition}");
}

#[tokio::test]
async fn rate_limit_rejects_with_retry_after() {
    let authenticator = Authenticator::default();
    authenticator.set_rules(parse_rules("rate_limit: {interval: 1h, burst: 2}", &[]).unwrap());
    let address = serve(&authenticator).await;
    let mut responses = Vec::new();
    for _ in 0..3 {
        responses.push(send_request(address, "GET / HTTP/1.1").await);
    }
    assert!(
        responses[1].ends_with("fine")
            && responses[2].contains("429")
            && responses[2].contains("retry-after")
    );
    let response = send_request(address, "POST / HTTP/1.1\r\nContent-Type: application/grpc").await;
    assert!(response.contains("grpc-status: 14"), "{response}");
}

#[tokio::test]
async fn reloads_certificates_without_restart() {
    let (old, new) = (TestCa::new(), TestCa::new());
    let authenticator = Authenticator::default();
    let install_certificate = |ca: &TestCa, extra_settings: &str| {
        let (certificate, key) = ca.issue_certificate("tricord.test");
        let text = format!("tls_server_config: {{cert_file: c, key_file: k, {extra_settings}}}");
        let files = [("c", &*certificate), ("k", &*key), ("ca", &*ca.issuer.pem())];
        authenticator.set_rules(parse_rules(&text, &files).unwrap());
    };
    install_certificate(&old, "");
    let address = serve(&authenticator).await;
    assert!(old.send_tls_request(address, None).await.unwrap().ends_with("fine"));
    assert!(
        send_request(address, "GET / HTTP/1.1").await.contains("https://"),
        "a plaintext client must get a hint to use HTTPS"
    );
    install_certificate(&new, "");
    assert!(old.send_tls_request(address, None).await.is_err());
    assert!(new.send_tls_request(address, None).await.unwrap().ends_with("fine"));
    install_certificate(
        &new,
        "client_ca_file: ca, client_auth_type: RequireAndVerifyClientCert, client_allowed_sans: ['spiffe://a/b']",
    );
    let (allowed, wrong_san, wrong_ca) = (
        new.issue_certificate("spiffe://a/b"),
        new.issue_certificate("c.test"),
        old.issue_certificate("spiffe://a/b"),
    );
    assert!(new.send_tls_request(address, Some(&allowed)).await.unwrap().ends_with("fine"));
    for rejected in [None, Some(&wrong_san), Some(&wrong_ca)] {
        let error = new.send_tls_request(address, rejected).await.unwrap_err().to_string();
        assert!(error.contains("alert"), "the client received no TLS alert: {error}");
    }
}

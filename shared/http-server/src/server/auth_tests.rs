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
use tricord_auth::{Authenticator, WebConfig, WebConfigError, WebRules, crypto};
use tricord_runtime::{Metrics, Shutdown};

use super::{bind, serve_http};

/// The bcrypt hash of `secret` at the minimum cost.
const HASH: &str = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";

/// A certificate authority for tests.
struct TestCa {
    authority: CertifiedIssuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> Self {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self { authority: CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap() }
    }

    /// Returns a certificate for `name` and its key.
    fn sign(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.subject_alt_names = vec![match name.contains(':') {
            true => SanType::URI(name.try_into().unwrap()),
            false => SanType::DnsName(name.try_into().unwrap()),
        }];
        (params.signed_by(&key, &self.authority).unwrap().pem(), key.serialize_pem())
    }

    /// Sends a request over TLS, with the certificate and key in `client_identity` if given, and returns the
    /// response.
    async fn ask(&self, address: SocketAddr, own: Option<&(String, String)>) -> std::io::Result<String> {
        let mut roots = RootCertStore::empty();
        roots.add(self.authority.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(Arc::new(crypto()));
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match own {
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
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        Ok(answer)
    }
}

fn rules(text: &str, files: &[(&str, &str)]) -> Result<WebRules, WebConfigError> {
    let files = files.iter().map(|(name, content)| (PathBuf::from(name), content.as_bytes().to_vec()));
    WebConfig::read(text)?.rules(&files.collect::<BTreeMap<_, _>>())
}

async fn serve(web: &Authenticator) -> SocketAddr {
    let listener = bind("127.0.0.1:0", "--http-listen").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = Router::new().route("/", get(async || "fine")).route("/", post(async || "taken"));
    let router = router.route("/health/ready", get(async || "ready"));
    tokio::spawn(serve_http(listener, router, Shutdown::new(), web.clone()));
    address
}

async fn ask(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(format!("{request}\r\nHost: x\r\nConnection: close\r\n\r\n").as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    // The server may close the connection after responding, before it has read the whole request.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn who_speaks_no_tls_can_read_what_he_is_told() {
    let (signed, web) = (TestCa::new(), Authenticator::default());
    let (certificate, key) = signed.sign("tricord.test");
    let files = [("c", &*certificate), ("k", &*key)];
    web.set(rules("tls_server_config: {cert_file: c, key_file: k}", &files).unwrap());
    let mut stream = TcpStream::connect(serve(&web).await).await.unwrap();
    let request = format!("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9000\r\n\r\n{}", "x".repeat(9000));
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    // Read until EOF, because clients discard a response if the connection is reset.
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.ends_with("https://\n"), "{answer}");
}

#[tokio::test]
async fn who_has_no_password_stays_outside() {
    let metrics = Metrics::new();
    let web = Authenticator::default().counted(&metrics);
    let address = serve(&web).await;
    assert!(ask(address, "GET / HTTP/1.1").await.ends_with("fine"));
    web.set(rules(&format!("basic_auth_users: {{ann: '{HASH}'}}"), &[]).unwrap());
    // Base64 of `ann:secret`, `ann:wrong`, `bob:secret` and a value without a user name.
    for (login, is_known) in
        [("YW5uOnNlY3JldA==", true), ("YW5uOndyb25n", false), ("Ym9iOnNlY3JldA==", false), ("YW5u", false)]
    {
        // The second request checks that the cached result is the same.
        for _ in 0..2 {
            let answer = ask(address, &format!("GET / HTTP/1.1\r\nAuthorization: Basic {login}")).await;
            assert_eq!(answer.ends_with("fine"), is_known, "{login}: {answer}");
            assert_eq!(answer.contains("401") && answer.contains("www-authenticate: Basic"), !is_known);
        }
    }
    assert!(ask(address, "GET / HTTP/1.1").await.contains("401"));
    // Concurrent requests with the same password share one comparison.
    web.set(
        rules("basic_auth_users: {ann: '$2b$11$J3x4u.LTFnDuvPQ8dLNhS.BRFn0s4NTLPg9NNs5rT7rscvHFWTVfe'}", &[])
            .unwrap(),
    );
    let login = "GET / HTTP/1.1\r\nAuthorization: Basic YW5uOnNlY3JldA==";
    let many = futures::future::join_all((0..300).map(|_| ask(address, login))).await;
    assert_eq!(many.iter().filter(|answer| answer.ends_with("fine")).count(), 300);
    let preflight = "OPTIONS / HTTP/1.1\r\nAccess-Control-Request-Method: GET";
    assert!(ask(address, preflight).await.contains("401"), "services of gRPC take any method");
    assert!(ask(address, "GET /health/ready HTTP/1.1").await.ends_with("ready"));
    let answer = ask(address, "POST / HTTP/1.1\r\nContent-Type: application/grpc").await;
    assert!(answer.contains("grpc-status: 16"), "{answer}");
    let (counted, count) = (metrics.encode(), "tricord_web_refused_total{reason=\"unknown\"} 9\n");
    assert!(counted.contains(count), "{counted}");
}

#[tokio::test]
async fn requests_beyond_the_rate_come_again_later() {
    let web = Authenticator::default();
    web.set(rules("rate_limit: {interval: 1h, burst: 2}", &[]).unwrap());
    let address = serve(&web).await;
    let mut answers = Vec::new();
    for _ in 0..3 {
        answers.push(ask(address, "GET / HTTP/1.1").await);
    }
    assert!(answers[1].ends_with("fine") && answers[2].contains("429") && answers[2].contains("retry-after"));
    let answer = ask(address, "POST / HTTP/1.1\r\nContent-Type: application/grpc").await;
    assert!(answer.contains("grpc-status: 14"), "{answer}");
}

#[tokio::test]
async fn certificates_are_renewed_under_way() {
    let (old, new) = (TestCa::new(), TestCa::new());
    let web = Authenticator::default();
    let put = |signed: &TestCa, more: &str| {
        let (certificate, key) = signed.sign("tricord.test");
        let text = format!("tls_server_config: {{cert_file: c, key_file: k, {more}}}");
        let files = [("c", &*certificate), ("k", &*key), ("ca", &*signed.authority.pem())];
        web.set(rules(&text, &files).unwrap());
    };
    put(&old, "");
    let address = serve(&web).await;
    assert!(old.ask(address, None).await.unwrap().ends_with("fine"));
    assert!(ask(address, "GET / HTTP/1.1").await.contains("https://"), "who speaks no TLS is told");
    put(&new, "");
    assert!(old.ask(address, None).await.is_err());
    assert!(new.ask(address, None).await.unwrap().ends_with("fine"));
    put(
        &new,
        "client_ca_file: ca, client_auth_type: RequireAndVerifyClientCert, client_allowed_sans: ['spiffe://a/b']",
    );
    let (ours, named, foreign) = (new.sign("spiffe://a/b"), new.sign("c.test"), old.sign("spiffe://a/b"));
    assert!(new.ask(address, Some(&ours)).await.unwrap().ends_with("fine"));
    for other in [None, Some(&named), Some(&foreign)] {
        let error = new.ask(address, other).await.unwrap_err().to_string();
        assert!(error.contains("alert"), "the client is not told why: {error}");
    }
}

//! Tests certificate verification and SNI against TLS servers on loopback.

use std::fs;
use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair};
use reqwest::Url;
use reqwest::header::HeaderMap;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{HttpClient, HttpClientConfig, RequestTrace, read_body};

struct TestIdentity {
    certificate: rcgen::Certificate,
    key: KeyPair,
}

impl TestIdentity {
    fn self_signed(params: &CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        Self { certificate: params.self_signed(&key).unwrap(), key }
    }

    fn write(&self, dir: &Path, name: &str) {
        fs::write(dir.join(format!("{name}.crt")), self.certificate.pem()).unwrap();
        fs::write(dir.join(format!("{name}.key")), self.key.serialize_pem()).unwrap();
    }

    /// Returns a server configuration, which requires a client certificate if `user` is set.
    fn server_config(&self, version: &'static SupportedProtocolVersion, user: Option<&Self>) -> ServerConfig {
        let provider = Arc::new(tricord_auth::crypto_provider());
        let key = PrivateKeyDer::Pkcs8(self.key.serialize_der().into());
        let key = provider.key_provider.load_private_key(key).unwrap();
        let identity = CertifiedKey::new(vec![self.certificate.der().clone()], key);

        let verifier = match user {
            Some(user) => {
                let mut roots = RootCertStore::empty();
                roots.add(user.certificate.der().clone()).unwrap();
                WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone())
                    .build()
                    .unwrap()
            }
            None => WebPkiClientVerifier::no_client_auth(),
        };
        ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(verifier)
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
    }
}

fn leaf_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

/// Returns the parameters of a certificate with `CA:TRUE`, such as `openssl req -x509` creates.
fn ca_params(name: &str) -> CertificateParams {
    let mut params = leaf_params(name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn client(text: &str, dir: &Path) -> HttpClient {
    let config: HttpClientConfig = tricord_yaml::from_str(&format!("{{{text}}}")).unwrap();
    HttpClient::new(config.into_settings(dir).unwrap())
}

async fn fetch(text: &str, dir: &Path, address: SocketAddr) -> Result<String, String> {
    let url = Url::parse(&format!("https://{address}/metrics")).unwrap();
    let client = client(text, dir);
    let response = client.get(&url, HeaderMap::new()).await?;
    Ok(String::from_utf8(read_body(response, 4096).await?).unwrap())
}

async fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Reads the request line and the headers of a request.
async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(char::from(stream.read_u8().await?));
    }
    Ok(head)
}

/// Starts a server that responds with the SNI and the head of the request.
async fn serve(config: ServerConfig) -> SocketAddr {
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(socket).await else { continue };
            let Ok(head) = read_head(&mut stream).await else { continue };

            let body = format!("SNI {}\n{head}", stream.get_ref().1.server_name().unwrap_or("none"));
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
    address
}

/// Checks the result of a request to `server` with both TLS versions, if only `trusted` is in `ca_file`.
async fn check(server: &TestIdentity, trusted: &TestIdentity, expected: &str) {
    let dir = tempfile::tempdir().unwrap();
    trusted.write(dir.path(), "ca");

    for version in [&TLS12, &TLS13] {
        let address = serve(server.server_config(version, None)).await;
        let result = fetch("tls_config: {ca_file: ca.crt}", dir.path(), address).await;
        let text = result.unwrap_or_else(|error| error);
        assert!(text.contains(expected), "{version:?}: expected {expected:?}: {text}");
    }
}

#[tokio::test]
async fn checks_the_ca_the_server_name_and_the_version() {
    let dir = tempfile::tempdir().unwrap();
    let [node, user] = ["node.test", "user.test"].map(|name| TestIdentity::self_signed(&leaf_params(name)));
    node.write(dir.path(), "node");
    user.write(dir.path(), "user");
    let address = serve(node.server_config(&TLS13, Some(&user))).await;

    let identity = "cert_file: user.crt, key_file: user.key";
    for (text, is_accepted) in [
        (format!("{identity}, ca_file: node.crt, server_name: node.test, min_version: TLS10"), true),
        (format!("{identity}, insecure_skip_verify: true, server_name: other.test"), true),
        (format!("{identity}, insecure_skip_verify: true"), true),
        (format!("{identity}, ca_file: node.crt, server_name: other.test"), false),
        (format!("{identity}, ca_file: node.crt"), false),
        (format!("{identity}, ca_file: user.crt, server_name: node.test"), false),
        (format!("{identity}, server_name: node.test"), false),
        (format!("{identity}, ca_file: node.crt, server_name: node.test, max_version: TLS12"), false),
        (format!("{identity}, insecure_skip_verify: true, max_version: TLS12"), false),
        ("ca_file: node.crt, server_name: node.test".to_owned(), false),
    ] {
        let result = fetch(&format!("tls_config: {{{text}}}"), dir.path(), address).await;
        assert_eq!(result.is_ok(), is_accepted, "{text}: {result:?}");
    }
}

#[tokio::test]
async fn trusted_ca_certificate_is_a_server_certificate_only_if_it_is_valid() {
    let changed = |change: fn(&mut CertificateParams)| {
        let mut params = ca_params("127.0.0.1");
        change(&mut params);
        params
    };

    for (params, expected) in [
        (ca_params("127.0.0.1"), "GET /metrics"),
        (
            changed(|params| params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth)),
            "GET /metrics",
        ),
        (
            changed(|params| params.extended_key_usages.push(ExtendedKeyUsagePurpose::ClientAuth)),
            "InvalidPurpose",
        ),
        (changed(|params| params.not_after = rcgen::date_time_ymd(2001, 1, 1)), "Expired"),
        (changed(|params| params.not_before = rcgen::date_time_ymd(3001, 1, 1)), "NotValidYet"),
        (ca_params("other.test"), "set tls_config.server_name"),
    ] {
        let server = TestIdentity::self_signed(&params);
        check(&server, &server, expected).await;
    }
}

#[tokio::test]
async fn every_probe_sees_the_expiry_of_a_valid_or_invalid_certificate() {
    let dir = tempfile::tempdir().unwrap();
    for (name, year, tls_config, expected) in [
        ("127.0.0.1", 3001, "ca_file: ca.crt", "success"),
        ("127.0.0.1", 2001, "ca_file: ca.crt", "Expired"),
        ("127.0.0.1", 2001, "insecure_skip_verify: true", "success"),
        ("hidden.test", 3001, "ca_file: ca.crt", "NotValidForName"),
    ] {
        let mut params = leaf_params(name);
        params.not_after = rcgen::date_time_ymd(year, 1, 1);
        let server = TestIdentity::self_signed(&params);
        server.write(dir.path(), "ca");
        let address = serve(server.server_config(&TLS12, None)).await;

        let url = Url::parse(&format!("https://{address}")).unwrap();
        let settings = client(&format!("tls_config: {{{tls_config}}}"), dir.path()).settings().clone();
        let prober = HttpClient::new(settings.for_probes());

        // A resumed session would have no certificates.
        for is_http in [true, true, false, false] {
            let trace = RequestTrace::default();
            let result = if is_http {
                prober.fetch_status(&url, &trace).await.map(drop)
            } else {
                prober.connect(&url, true, &trace).await
            };
            let text = result.map_or_else(String::from, |()| "success".to_owned());
            assert!(text.contains(expected) && !text.contains("hidden"), "expected {expected:?}: {text}");
            assert_eq!(trace.summary().earliest_expiry_s, Some(params.not_after.unix_timestamp()));
        }
    }
}

#[tokio::test]
async fn server_needs_the_key_of_a_trusted_certificate_or_its_signature() {
    let params = ca_params("127.0.0.1");
    let trusted = TestIdentity::self_signed(&params);
    check(&TestIdentity::self_signed(&params), &trusted, "must itself be in tls_config.ca_file").await;

    let copy = TestIdentity { certificate: trusted.certificate.clone(), key: KeyPair::generate().unwrap() };
    check(&copy, &trusted, "BadSignature").await;

    let authority_params = ca_params("authority.test");
    let authority = TestIdentity::self_signed(&authority_params);
    let key = KeyPair::generate().unwrap();
    let issuer = Issuer::from_params(&authority_params, &authority.key);
    let issued =
        TestIdentity { certificate: leaf_params("127.0.0.1").signed_by(&key, &issuer).unwrap(), key };
    check(&issued, &authority, "GET /metrics").await;
    check(&issued, &trusted, "set tls_config.ca_file").await;
}

#[tokio::test]
async fn server_name_is_sent_as_sni_and_changes_neither_the_host_header_nor_the_tunnel() {
    let dir = tempfile::tempdir().unwrap();
    let node = TestIdentity::self_signed(&leaf_params("node.test"));
    node.write(dir.path(), "node");
    let address = serve(node.server_config(&TLS13, None)).await;

    let (listener, proxy_address) = listen().await;
    let (head_sender, mut heads) = mpsc::channel(8);
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            head_sender.send(read_head(&mut socket).await.unwrap()).await.unwrap();
            socket.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            let mut target = TcpStream::connect(address).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut socket, &mut target).await });
        }
    });

    let verified = "tls_config: {ca_file: node.crt, server_name: node.test}";
    let proxy =
        format!("proxy_url: 'http://ann:secret@{proxy_address}', proxy_connect_header: {{X-Key: [a]}}");
    for (text, sni, is_tunneled) in [
        (verified.to_owned(), "node.test", false),
        ("tls_config: {insecure_skip_verify: true, server_name: other.test}".to_owned(), "other.test", false),
        (format!("{verified}, {proxy}"), "node.test", true),
        (format!("{verified}, {proxy}, no_proxy: 127.0.0.1"), "node.test", false),
        (format!("tls_config: {{insecure_skip_verify: true}}, {proxy}"), "none", true),
    ] {
        let body = fetch(&text, dir.path(), address).await.unwrap();
        assert!(body.starts_with(&format!("SNI {sni}\nGET /metrics ")), "{text}: {body}");
        assert!(body.contains(&format!("host: {address}\r\n")), "{text}: {body}");
        assert!(body.contains("user-agent: tricord/") && !body.contains("x-key"), "{text}: {body}");

        let head = heads.try_recv().unwrap_or_default();
        for line in [format!("CONNECT {address} ").as_str(), "x-key: a", "Basic YW5uOnNlY3JldA=="] {
            assert_eq!(head.contains(line), is_tunneled, "{text}: {head}");
        }
    }
}

/// A server with a P-521 key finds no signature scheme in common, and sends this alert.
#[tokio::test]
async fn handshake_failure_names_the_supported_keys() {
    const HANDSHAKE_FAILURE_RECORD: [u8; 7] = [21, 3, 3, 0, 2, 2, 40];
    let dir = tempfile::tempdir().unwrap();
    TestIdentity::self_signed(&leaf_params("node.test")).write(dir.path(), "node");

    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            socket.write_all(&HANDSHAKE_FAILURE_RECORD).await.unwrap();
            let _ = socket.read_to_end(&mut Vec::new()).await;
        }
    });

    for text in ["tls_config: {ca_file: node.crt}", "tls_config: {ca_file: node.crt, server_name: node.test}"]
    {
        let error = fetch(text, dir.path(), address).await.unwrap_err();
        assert!(error.contains("HandshakeFailure") && error.contains("P-521"), "{text}: {error}");
    }
}

#[test]
fn version_1_client_certificate_is_accepted_only_with_its_key() {
    const VERSION_3_FIELD: [u8; 5] = [0xa0, 3, 2, 1, 2];
    let dir = tempfile::tempdir().unwrap();
    let user = TestIdentity::self_signed(&CertificateParams::default());
    user.write(dir.path(), "user");
    TestIdentity::self_signed(&CertificateParams::default()).write(dir.path(), "other");

    // rcgen creates only version 3. The client does not verify its own certificate's signature.
    let mut der = user.certificate.der().to_vec();
    let offset = der.windows(5).position(|bytes| bytes == VERSION_3_FIELD).unwrap();
    der[offset + 4] = 0;
    assert!(ParsedCertificate::try_from(&CertificateDer::from(der.as_slice())).is_err());
    let pem = format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der));
    fs::write(dir.path().join("user.crt"), pem).unwrap();

    let load = |key: &str| {
        client(&format!("tls_config: {{cert_file: user.crt, key_file: {key}}}"), dir.path())
            .check_files(false)
    };
    load("user.key").unwrap();
    assert!(load("other.key").unwrap_err().0.contains("does not belong to the certificate"));
    assert!(load("other.crt").unwrap_err().0.contains("no private key found"));
}

//! Builds the rustls server configuration from `tls_server_config`.

mod certificates;
mod config;
mod peers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, SupportedKxGroup, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{NamedGroup, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion, version};
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::error::{WebConfigError, wrong};
use certificates::{ClientAuthType, verifier};
use config::Pem;
pub(crate) use config::TlsConfig;
pub use peers::{PeerStream, PeerTls, Roles};

pub(crate) type Certificate = CertificateDer<'static>;
pub(crate) type Key = PrivateKeyDer<'static>;

/// The TLS configuration of a listener.
#[derive(Clone)]
pub struct Tls {
    acceptor: TlsAcceptor,
    /// The acceptor for gRPC ports. It offers HTTP/2 even if the configuration disables it.
    grpc: TlsAcceptor,
    asked: ClientAuthType,
    end_s: Option<i64>,
    peer: Option<PeerTls>,
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the key material.
        out.debug_struct("Tls").field("asked", &self.asked).finish_non_exhaustive()
    }
}

impl Tls {
    pub(crate) fn new(
        config: &TlsConfig,
        files: &BTreeMap<PathBuf, Vec<u8>>,
        has_http2: bool,
    ) -> Result<Self, WebConfigError> {
        let certificates = match config.pem(Pem::Certificate, files)? {
            Some(pem) => certificates("cert", pem)?,
            None => return wrong("tls_server_config: a certificate is needed: cert_file or cert"),
        };
        let key = match config.pem(Pem::Key, files)? {
            Some(pem) => PrivateKeyDer::from_pem_slice(pem)
                .map_err(|error| WebConfigError(format!("tls_server_config: key: {error}")))?,
            None => return wrong("tls_server_config: the certificate's key is needed: key_file or key"),
        };
        let authorities = match config.pem(Pem::ClientCa, files)? {
            Some(pem) => certificates_of_clients(pem)?,
            None => Vec::new(),
        };
        let asked = ClientAuthType::read(config.client_auth_type.as_deref().unwrap_or_default())?;
        let provider = Arc::new(provider(config)?);
        let allowed = config.client_allowed_sans.clone().unwrap_or_default();
        let peer = match asked {
            ClientAuthType::VerifiedIfGiven | ClientAuthType::Verified if !authorities.is_empty() => {
                let own = (certificates.clone(), key.clone_key());
                let is_optional = asked == ClientAuthType::VerifiedIfGiven;
                let peer = PeerTls::new(own, &authorities, &provider, is_optional);
                Some(peer.map_err(|error| WebConfigError(format!("tls_server_config: {error}")))?)
            }
            _ => None,
        };
        let verifier = verifier(asked, authorities, allowed, &provider)?;
        let end_s = certificates.first().and_then(end_s);
        let tls = |error: rustls::Error| {
            match error.to_string() {
            text if text.contains("UnsupportedCertVersion") => WebConfigError(
                "tls_server_config: cert is of version 1 of X.509: sign it with extensions, as by `openssl x509 -req -extfile \
                 FILE`, or make it with `openssl req -x509`"
                    .to_owned(),
            ),
            text if text.contains("KeyMismatch") => {
                WebConfigError("tls_server_config: the key is not that of the certificate".to_owned())
            }
            text => WebConfigError(format!("tls_server_config: {text}")),
        }
        };
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions(config)?)
            .map_err(tls)?;
        let mut server =
            builder.with_client_cert_verifier(verifier).with_single_cert(certificates, key).map_err(tls)?;
        server.ignore_client_order = config.prefer_server_cipher_suites.unwrap_or(true);
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let grpc = TlsAcceptor::from(Arc::new(server.clone()));
        if !has_http2 {
            server.alpn_protocols.remove(0);
        }
        let acceptor = TlsAcceptor::from(Arc::new(server));
        Ok(Self { acceptor, grpc, asked, end_s, peer })
    }

    /// Returns the acceptor for client handshakes. The one for gRPC always offers HTTP/2.
    #[must_use]
    pub fn acceptor(&self, is_grpc: bool) -> &TlsAcceptor {
        if is_grpc { &self.grpc } else { &self.acceptor }
    }

    /// Returns the client configuration for calls to peers whose certificates are signed by the same CA.
    pub(crate) fn peer(&self) -> Option<&PeerTls> {
        self.peer.as_ref()
    }

    /// Returns whether client certificates are verified but optional.
    pub(crate) fn is_optional(&self) -> bool {
        self.asked == ClientAuthType::VerifiedIfGiven
    }

    /// Returns whether every client must present a verified certificate.
    pub(crate) fn verifies_clients(&self) -> bool {
        self.asked == ClientAuthType::Verified
    }

    pub(crate) fn end_s(&self) -> Option<i64> {
        self.end_s
    }
}

fn certificates(key: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, WebConfigError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if all.is_empty() => wrong(format!("tls_server_config: {key} has no certificate")),
        Ok(all) => Ok(all),
        Err(error) => wrong(format!("tls_server_config: {key}: {error}")),
    }
}

fn certificates_of_clients(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, WebConfigError> {
    certificates("client_ca", pem)
}

/// Returns the certificate's expiry, in seconds since the Unix epoch.
fn end_s(certificate: &CertificateDer<'static>) -> Option<i64> {
    let (_, read) = X509Certificate::from_der(certificate).ok()?;
    Some(read.validity().not_after.timestamp())
}

fn versions(config: &TlsConfig) -> Result<Vec<&'static SupportedProtocolVersion>, WebConfigError> {
    let place = |key: &str, text: &Option<String>, default| match text.as_deref().unwrap_or(default) {
        "TLS12" => Ok(2),
        "TLS13" => Ok(3),
        old @ ("TLS10" | "TLS11") => {
            wrong(format!("tls_server_config: {key}: {old} is not safe any more: TLS12 and TLS13 are there"))
        }
        other => wrong(format!("tls_server_config: {key}: there is no {other:?}: use TLS12 or TLS13")),
    };
    let (min, max) = (
        place("min_version", &config.min_version, "TLS12")?,
        place("max_version", &config.max_version, "TLS13")?,
    );
    if min > max {
        return wrong("tls_server_config: min_version is above max_version");
    }
    let all = [(2, &version::TLS12), (3, &version::TLS13)];
    Ok(all.into_iter().filter(|(at, _)| (min..=max).contains(at)).map(|(_, version)| version).collect())
}

/// Cipher suites by their Go names, which Prometheus uses. `None` marks an unsupported suite. TLS 1.3 suites
/// are not configurable.
const SUITES: [(&str, Option<SupportedCipherSuite>); 26] = [
    ("TLS_AES_128_GCM_SHA256", Some(ring::cipher_suite::TLS13_AES_128_GCM_SHA256)),
    ("TLS_AES_256_GCM_SHA384", Some(ring::cipher_suite::TLS13_AES_256_GCM_SHA384)),
    ("TLS_CHACHA20_POLY1305_SHA256", Some(ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256)),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
        Some(ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
        Some(ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
        Some(ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ),
    (
        "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305",
        Some(ring::cipher_suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
        Some(ring::cipher_suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ),
    (
        "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
        Some(ring::cipher_suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        Some(ring::cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ),
    (
        "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
        Some(ring::cipher_suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_ECDSA_WITH_RC4_128_SHA", None),
    ("TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_ECDHE_RSA_WITH_RC4_128_SHA", None),
    ("TLS_RSA_WITH_3DES_EDE_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_128_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_128_CBC_SHA256", None),
    ("TLS_RSA_WITH_AES_128_GCM_SHA256", None),
    ("TLS_RSA_WITH_AES_256_CBC_SHA", None),
    ("TLS_RSA_WITH_AES_256_GCM_SHA384", None),
];

/// Curves by the names that Prometheus uses. `None` marks an unsupported curve.
const CURVES: [(&str, Option<NamedGroup>); 4] = [
    ("X25519", Some(NamedGroup::X25519)),
    ("CurveP256", Some(NamedGroup::secp256r1)),
    ("CurveP384", Some(NamedGroup::secp384r1)),
    ("CurveP521", None),
];

/// Resolves `names` and skips the unsupported entries. Fails if a name is unknown or no entry is supported.
fn chosen<T: Copy>(
    key: &str,
    names: &[String],
    known: &[(&str, Option<T>)],
) -> Result<Vec<T>, WebConfigError> {
    let mut all = Vec::new();
    for name in names {
        match known.iter().find(|(known, _)| known == name) {
            Some((_, found)) => all.extend(*found),
            None => return wrong(format!("tls_server_config: {key}: there is no {name:?}")),
        }
    }
    if all.is_empty() && !names.is_empty() {
        return wrong(format!("tls_server_config: {key}: none of these is safe enough to be here"));
    }
    Ok(all)
}

/// Returns the cryptography provider for listeners and outgoing connections.
#[must_use]
#[expect(
    deprecated,
    reason = "the other provider compiles C for minutes, for algorithms that no client needs yet"
)]
pub fn crypto() -> CryptoProvider {
    ring::default_provider()
}

/// Returns a provider that is restricted to the configured cipher suites and curves.
fn provider(config: &TlsConfig) -> Result<CryptoProvider, WebConfigError> {
    let mut provider = crypto();
    let is_new = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    let suites = chosen("cipher_suites", config.cipher_suites.as_deref().unwrap_or_default(), &SUITES)?;
    let old: Vec<_> = suites.into_iter().filter(|suite| !is_new(suite)).collect();
    if !old.is_empty() {
        provider.cipher_suites.retain(is_new);
        provider.cipher_suites.extend(old);
    }
    let curves =
        chosen("curve_preferences", config.curve_preferences.as_deref().unwrap_or_default(), &CURVES)?;
    if !curves.is_empty() {
        let group = |name: &NamedGroup| -> Option<&'static dyn SupportedKxGroup> {
            provider.kx_groups.iter().copied().find(|group| group.name() == *name)
        };
        provider.kx_groups = curves.iter().filter_map(group).collect();
    }
    Ok(provider)
}

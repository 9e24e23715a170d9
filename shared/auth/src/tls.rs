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

use crate::error::{WebConfigError, invalid_config};
use certificates::{ClientAuthType, build_client_verifier};
use config::PemSetting;
pub(crate) use config::TlsConfig;
pub use peers::{PeerRoles, PeerStream, PeerTls};

pub(crate) type Certificate = CertificateDer<'static>;
pub(crate) type PrivateKey = PrivateKeyDer<'static>;

/// The TLS configuration of a listener.
#[derive(Clone)]
pub struct ServerTls {
    acceptor: TlsAcceptor,
    /// The acceptor for gRPC ports. It offers HTTP/2 even if the configuration disables it.
    grpc_acceptor: TlsAcceptor,
    client_auth: ClientAuthType,
    expiry_s: Option<i64>,
    peer: Option<PeerTls>,
}

impl std::fmt::Debug for ServerTls {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Omits the key material.
        out.debug_struct("ServerTls").field("client_auth", &self.client_auth).finish_non_exhaustive()
    }
}

impl ServerTls {
    pub(crate) fn new(
        config: &TlsConfig,
        files: &BTreeMap<PathBuf, Vec<u8>>,
        has_http2: bool,
    ) -> Result<Self, WebConfigError> {
        let certificates = match config.pem(PemSetting::Certificate, files)? {
            Some(pem) => parse_certificates("cert", pem)?,
            None => return invalid_config("tls_server_config: missing certificate; set cert_file or cert"),
        };
        let key = match config.pem(PemSetting::Key, files)? {
            Some(pem) => PrivateKeyDer::from_pem_slice(pem)
                .map_err(|error| WebConfigError(format!("tls_server_config: key: {error}")))?,
            None => return invalid_config("tls_server_config: missing private key; set key_file or key"),
        };
        let client_cas = match config.pem(PemSetting::ClientCa, files)? {
            Some(pem) => parse_client_cas(pem)?,
            None => Vec::new(),
        };
        let client_auth = ClientAuthType::parse(config.client_auth_type.as_deref().unwrap_or_default())?;
        let provider = Arc::new(restricted_provider(config)?);
        let allowed_sans = config.client_allowed_sans.clone().unwrap_or_default();
        let peer = match client_auth {
            ClientAuthType::OptionalVerified | ClientAuthType::RequiredVerified if !client_cas.is_empty() => {
                let identity = (certificates.clone(), key.clone_key());
                let is_optional = client_auth == ClientAuthType::OptionalVerified;
                let peer = PeerTls::new(identity, &client_cas, &provider, is_optional);
                Some(peer.map_err(|error| WebConfigError(format!("tls_server_config: {error}")))?)
            }
            _ => None,
        };
        let verifier = build_client_verifier(client_auth, client_cas, allowed_sans, &provider)?;
        let expiry_s = certificates.first().and_then(parse_expiry_s);
        let to_config_error = |error: rustls::Error| match error.to_string() {
            text if text.contains("UnsupportedCertVersion") => WebConfigError(
                "tls_server_config: cert is an X.509 version 1 certificate, which is not supported; \
                 sign it with extensions (`openssl x509 -req -extfile FILE`) or create it with `openssl \
                 req -x509`"
                    .to_owned(),
            ),
            text if text.contains("KeyMismatch") => {
                WebConfigError("tls_server_config: the private key does not match the certificate".to_owned())
            }
            text => WebConfigError(format!("tls_server_config: {text}")),
        };
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&protocol_versions(config)?)
            .map_err(to_config_error)?;
        let mut server = builder
            .with_client_cert_verifier(verifier)
            .with_single_cert(certificates, key)
            .map_err(to_config_error)?;
        server.ignore_client_order = config.prefer_server_cipher_suites.unwrap_or(true);
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let grpc_acceptor = TlsAcceptor::from(Arc::new(server.clone()));
        if !has_http2 {
            server.alpn_protocols.remove(0);
        }
        let acceptor = TlsAcceptor::from(Arc::new(server));
        Ok(Self { acceptor, grpc_acceptor, client_auth, expiry_s, peer })
    }

    /// Returns the acceptor for client handshakes. The one for gRPC always offers HTTP/2.
    #[must_use]
    pub fn acceptor(&self, is_grpc: bool) -> &TlsAcceptor {
        if is_grpc { &self.grpc_acceptor } else { &self.acceptor }
    }

    /// Returns the client configuration for calls to peers whose certificates are signed by the same CA.
    pub(crate) fn peer(&self) -> Option<&PeerTls> {
        self.peer.as_ref()
    }

    /// Returns whether client certificates are verified but optional.
    pub(crate) fn is_client_cert_optional(&self) -> bool {
        self.client_auth == ClientAuthType::OptionalVerified
    }

    /// Returns whether every client must present a verified certificate.
    pub(crate) fn verifies_clients(&self) -> bool {
        self.client_auth == ClientAuthType::RequiredVerified
    }

    pub(crate) fn expiry_s(&self) -> Option<i64> {
        self.expiry_s
    }
}

fn parse_certificates(setting: &str, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, WebConfigError> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match parsed {
        Ok(parsed) if parsed.is_empty() => {
            invalid_config(format!("tls_server_config: {setting} contains no certificate"))
        }
        Ok(parsed) => Ok(parsed),
        Err(error) => invalid_config(format!("tls_server_config: {setting}: {error}")),
    }
}

fn parse_client_cas(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, WebConfigError> {
    parse_certificates("client_ca", pem)
}

/// Returns the certificate's expiry, in seconds since the Unix epoch.
fn parse_expiry_s(certificate: &CertificateDer<'static>) -> Option<i64> {
    let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
    Some(parsed.validity().not_after.timestamp())
}

fn protocol_versions(config: &TlsConfig) -> Result<Vec<&'static SupportedProtocolVersion>, WebConfigError> {
    let parse_version =
        |setting: &str, text: &Option<String>, default| match text.as_deref().unwrap_or(default) {
            "TLS12" => Ok(2),
            "TLS13" => Ok(3),
            old @ ("TLS10" | "TLS11") => invalid_config(format!(
                "tls_server_config: {setting}: {old} is insecure and not supported; use TLS12 or TLS13"
            )),
            other => invalid_config(format!(
                "tls_server_config: {setting}: unknown TLS version {other:?}; use TLS12 or TLS13"
            )),
        };
    let (min, max) = (
        parse_version("min_version", &config.min_version, "TLS12")?,
        parse_version("max_version", &config.max_version, "TLS13")?,
    );
    if min > max {
        return invalid_config("tls_server_config: min_version is higher than max_version");
    }
    let supported = [(2, &version::TLS12), (3, &version::TLS13)];
    Ok(supported
        .into_iter()
        .filter(|(minor, _)| (min..=max).contains(minor))
        .map(|(_, version)| version)
        .collect())
}

/// Cipher suites by their Go names, which Prometheus uses. `None` marks an unsupported suite. TLS 1.3 suites
/// are not configurable.
const CIPHER_SUITES: [(&str, Option<SupportedCipherSuite>); 26] = [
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
fn resolve_names<T: Copy>(
    setting: &str,
    names: &[String],
    table: &[(&str, Option<T>)],
) -> Result<Vec<T>, WebConfigError> {
    let mut resolved = Vec::new();
    for name in names {
        match table.iter().find(|(entry_name, _)| entry_name == name) {
            Some((_, found)) => resolved.extend(*found),
            None => return invalid_config(format!("tls_server_config: {setting}: unknown value {name:?}")),
        }
    }
    if resolved.is_empty() && !names.is_empty() {
        return invalid_config(format!(
            "tls_server_config: {setting}: none of the listed values is supported"
        ));
    }
    Ok(resolved)
}

/// Returns the cryptography provider for listeners and outgoing connections.
#[must_use]
#[expect(
    deprecated,
    reason = "the alternative provider adds minutes of C compilation for algorithms that no client needs yet"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Returns a provider that is restricted to the configured cipher suites and curves.
fn restricted_provider(config: &TlsConfig) -> Result<CryptoProvider, WebConfigError> {
    let mut provider = crypto_provider();
    let is_tls13 = |suite: &SupportedCipherSuite| suite.tls13().is_some();
    let suites =
        resolve_names("cipher_suites", config.cipher_suites.as_deref().unwrap_or_default(), &CIPHER_SUITES)?;
    let tls12_suites: Vec<_> = suites.into_iter().filter(|suite| !is_tls13(suite)).collect();
    if !tls12_suites.is_empty() {
        provider.cipher_suites.retain(is_tls13);
        provider.cipher_suites.extend(tls12_suites);
    }
    let curves =
        resolve_names("curve_preferences", config.curve_preferences.as_deref().unwrap_or_default(), &CURVES)?;
    if !curves.is_empty() {
        let group = |name: &NamedGroup| -> Option<&'static dyn SupportedKxGroup> {
            provider.kx_groups.iter().copied().find(|group| group.name() == *name)
        };
        provider.kx_groups = curves.iter().filter_map(group).collect();
    }
    Ok(provider)
}

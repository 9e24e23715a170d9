//! The `tls_config` section: certificates, protocol versions and the expected server name.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use reqwest::tls::Version;
use reqwest::{Certificate, ClientBuilder, Identity};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use serde::Deserialize;

use crate::error::HttpError;
use crate::response::error_message;
use crate::secret::{InlineOrFile, Secret};

/// The locations of the system's CA bundle on Debian, Red Hat, SUSE, and Alpine or macOS.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The `tls_config` section before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// The CA certificates that verify the server, in PEM format. Defaults to the system's root certificates.
    pub ca: Option<Secret>,
    /// A file with the CA certificates.
    pub ca_file: Option<PathBuf>,
    /// The client certificate, in PEM format.
    pub cert: Option<Secret>,
    /// A file with the client certificate.
    pub cert_file: Option<PathBuf>,
    /// The key of the client certificate, in PEM format.
    pub key: Option<Secret>,
    /// A file with the key.
    pub key_file: Option<PathBuf>,
    /// The name that the server's certificate must have, instead of the URL's host. It is not sent as SNI.
    pub server_name: Option<String>,
    /// Whether to accept any server certificate.
    pub insecure_skip_verify: bool,
    /// `TLS10`, `TLS11`, `TLS12` or `TLS13`. Versions before TLS 1.2 are never negotiated.
    pub min_version: Option<String>,
    /// `TLS12` or `TLS13`.
    pub max_version: Option<String>,
}

/// A validated [`TlsConfig`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    ca: Option<InlineOrFile>,
    /// The client certificate and its key.
    identity: Option<(InlineOrFile, InlineOrFile)>,
    server_name: Option<ServerName<'static>>,
    insecure_skip_verify: bool,
    min_version: Version,
    max_version: Version,
}

/// The current certificates, in PEM format.
#[derive(PartialEq)]
pub struct TlsMaterial {
    /// The CA certificates, if they are configured.
    pub ca: Option<String>,
    /// The client certificate, followed by its key.
    pub identity: Option<String>,
}

impl TlsConfig {
    /// Validates the settings and resolves their paths against `dir`. Reads no files.
    ///
    /// # Errors
    /// If a setting is invalid or conflicts with another one.
    pub fn into_settings(self, dir: &Path) -> Result<TlsSettings, HttpError> {
        let unsupported = |name: &str, version: &str| {
            format!("tls_config: {name} {version:?} is not supported; use TLS12 or TLS13")
        };
        let min_version = match self.min_version.as_deref() {
            None | Some("TLS10" | "TLS11" | "TLS12") => Version::TLS_1_2,
            Some("TLS13") => Version::TLS_1_3,
            Some(version) => return Err(HttpError(unsupported("min_version", version))),
        };
        let max_version = match self.max_version.as_deref() {
            Some("TLS12") => Version::TLS_1_2,
            None | Some("TLS13") => Version::TLS_1_3,
            Some(version) => return Err(HttpError(unsupported("max_version", version))),
        };
        if min_version > max_version {
            return Err(HttpError("tls_config: min_version is higher than max_version".to_owned()));
        }
        let certificate = InlineOrFile::from_config("cert", self.cert, self.cert_file, dir)?;
        let identity = match (certificate, InlineOrFile::from_config("key", self.key, self.key_file, dir)?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some((certificate, key)),
            _ => {
                return Err(HttpError(
                    "tls_config: the client certificate and key must be set together".to_owned(),
                ));
            }
        };
        let server_name = self.server_name.filter(|name| !name.is_empty() && !self.insecure_skip_verify);
        let server_name = server_name.map(ServerName::try_from).transpose();
        Ok(TlsSettings {
            ca: InlineOrFile::from_config("ca", self.ca, self.ca_file, dir)?,
            identity,
            server_name: server_name
                .map_err(|_| "tls_config: server_name is not a DNS name or IP address".to_owned())?,
            insecure_skip_verify: self.insecure_skip_verify,
            min_version,
            max_version,
        })
    }
}

impl TlsSettings {
    pub(crate) fn has_files(&self) -> bool {
        self.ca.as_ref().is_some_and(InlineOrFile::is_file)
            || self.identity.as_ref().is_some_and(|(certificate, key)| certificate.is_file() || key.is_file())
    }

    /// Returns whether verifying a server requires the system's root certificates.
    pub(crate) fn needs_system_roots(&self) -> bool {
        self.ca.is_none() && !self.insecure_skip_verify
    }

    /// Reads the certificates, using blocking I/O.
    ///
    /// # Errors
    /// If a file is unreadable.
    pub fn read(&self) -> Result<TlsMaterial, HttpError> {
        let identity = match &self.identity {
            Some((certificate, key)) => Some(format!("{}\n{}", certificate.read()?, key.read()?)),
            None => None,
        };
        Ok(TlsMaterial { ca: self.ca.as_ref().map(InlineOrFile::read).transpose()?, identity })
    }

    /// Applies the settings to `builder`. Without a configured CA, the client trusts the system's root
    /// certificates if `use_system_roots` is set, and no certificates otherwise.
    pub(crate) fn configure(
        &self,
        mut builder: ClientBuilder,
        material: &TlsMaterial,
        use_system_roots: bool,
        enable_http2: bool,
    ) -> Result<ClientBuilder, String> {
        if let Some(name) = self.server_name.as_ref().filter(|_| material.ca.is_some() || use_system_roots) {
            let mut config = self.build_rustls_config(name, material)?;
            if enable_http2 {
                config.alpn_protocols.push(b"h2".to_vec());
            }
            config.alpn_protocols.push(b"http/1.1".to_vec());
            return Ok(builder.tls_backend_preconfigured(config));
        }
        if let Some(ca) = &material.ca {
            let parsed = Certificate::from_pem_bundle(ca.as_bytes());
            let certificates = parsed.map_err(|error| format!("tls_config: ca: {}", error_message(error)))?;
            if certificates.is_empty() {
                return Err("tls_config: ca: no certificate found".to_owned());
            }
            builder = builder.tls_certs_only(certificates);
        } else if !use_system_roots {
            builder = builder.tls_certs_only([]);
        }
        if let Some(identity_pem) = &material.identity {
            let identity = Identity::from_pem(identity_pem.as_bytes());
            builder = builder.identity(
                identity.map_err(|error| format!("tls_config: cert and key: {}", error_message(error)))?,
            );
        }
        Ok(builder
            .tls_danger_accept_invalid_certs(self.insecure_skip_verify)
            .tls_version_min(self.min_version)
            .tls_version_max(self.max_version))
    }

    /// Builds a TLS configuration that verifies `name`, which reqwest's own options cannot do.
    fn build_rustls_config(
        &self,
        name: &ServerName<'static>,
        material: &TlsMaterial,
    ) -> Result<ClientConfig, String> {
        let bundle = match &material.ca {
            Some(ca) => ca.clone(),
            None => read_system_bundle()?,
        };
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(
            CertificateDer::pem_slice_iter(bundle.as_bytes()).map_while(Result::ok),
        );
        let provider = Arc::new(tricord_auth::crypto_provider());
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider))
            .build()
            .map_err(|_| "tls_config: ca: no certificate found")?;
        let mut versions = Vec::new();
        if self.max_version == Version::TLS_1_3 {
            versions.push(&rustls::version::TLS13);
        }
        if self.min_version == Version::TLS_1_2 {
            versions.push(&rustls::version::TLS12);
        }
        let builder = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&versions)
            .map_err(|error| format!("tls_config: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(FixedNameVerifier { inner, name: name.clone() }));
        let Some(pem) = &material.identity else { return Ok(builder.with_no_client_auth()) };
        let chain = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect();
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes());
        let key = key.map_err(|_| "tls_config: cert and key: no private key found")?;
        builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("tls_config: cert and key: {error}"))
    }
}

fn read_system_bundle() -> Result<String, String> {
    let configured = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let path =
        configured.or_else(|| SYSTEM_BUNDLES.into_iter().map(PathBuf::from).find(|path| path.exists()));
    InlineOrFile::File(path.ok_or("tls_config: no system root certificates found; set ca_file")?)
        .read()
        .map_err(|error| error.0)
}

/// Verifies that a certificate is valid for `name`, whichever host the client connects to.
#[derive(Debug)]
struct FixedNameVerifier {
    inner: Arc<WebPkiServerVerifier>,
    name: ServerName<'static>,
}

impl ServerCertVerifier for FixedNameVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _host: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.inner.verify_server_cert(end_entity, intermediates, &self.name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}

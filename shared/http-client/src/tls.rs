//! The `tls_config` section: certificates, protocol versions and the expected server name.

#[cfg(test)]
mod tests;
mod verifier;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use reqwest::tls::Version;
use rustls::ClientConfig;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde::Deserialize;
use x509_parser::prelude::{FromDer, X509Certificate};

use self::verifier::{NoVerifier, ServerVerifier};
use crate::error::HttpError;
use crate::secret::{InlineOrFile, Secret, SecretRef};

/// The `tls_config` section before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// The CA certificates that verify the server, in PEM format. Defaults to the system's root certificates.
    pub ca: Option<Secret>,
    /// A file with the CA certificates.
    pub ca_file: Option<PathBuf>,
    /// Not supported.
    pub ca_ref: SecretRef,
    /// The client certificate, in PEM format.
    pub cert: Option<Secret>,
    /// A file with the client certificate.
    pub cert_file: Option<PathBuf>,
    /// Not supported.
    pub cert_ref: SecretRef,
    /// The key of the client certificate, in PEM format.
    pub key: Option<Secret>,
    /// A file with the key.
    pub key_file: Option<PathBuf>,
    /// Not supported.
    pub key_ref: SecretRef,
    /// The name that is sent as SNI and that the server's certificate must have, instead of the URL's host.
    pub server_name: Option<String>,
    /// Whether to accept any server certificate.
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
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
    pub(crate) server_name: Option<ServerName<'static>>,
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
        let server_name = match self.server_name.filter(|name| !name.is_empty()).map(ServerName::try_from) {
            Some(Err(_)) if !self.insecure_skip_verify => {
                return Err(HttpError("tls_config: server_name is not a DNS name or IP address".to_owned()));
            }
            parsed => parsed.and_then(Result::ok),
        };
        Ok(TlsSettings {
            ca: InlineOrFile::from_config("ca", self.ca, self.ca_file, dir)?,
            identity,
            server_name,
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

    /// Builds the TLS configuration, using blocking I/O. Without a configured CA, the client trusts the system's
    /// root certificates if `use_system_roots` is set, and no certificates otherwise.
    pub(crate) fn build_config(
        &self,
        material: &TlsMaterial,
        use_system_roots: bool,
    ) -> Result<ClientConfig, String> {
        let trusted = match &material.ca {
            Some(pem) => parse_certificates(pem).ok_or("tls_config: ca: no certificate found")?,
            None if use_system_roots => load_system_roots()?,
            None => Vec::new(),
        };
        let provider = Arc::new(tricord_auth::crypto_provider());
        let algorithms = provider.signature_verification_algorithms;
        let verifier: Arc<dyn ServerCertVerifier> = if self.insecure_skip_verify {
            Arc::new(NoVerifier(algorithms))
        } else {
            Arc::new(ServerVerifier::new(trusted, algorithms))
        };

        let mut versions = Vec::new();
        if self.max_version == Version::TLS_1_3 {
            versions.push(&rustls::version::TLS13);
        }
        if self.min_version == Version::TLS_1_2 {
            versions.push(&rustls::version::TLS12);
        }
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)
            .map_err(|error| format!("tls_config: {error}"))?
            .dangerous()
            .with_custom_certificate_verifier(verifier);

        let Some(pem) = &material.identity else { return Ok(builder.with_no_client_auth()) };
        let identity =
            parse_identity(pem, &provider).map_err(|error| format!("tls_config: cert and key: {error}"))?;
        Ok(builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))))
    }
}

/// Returns the certificates in `pem`, or `None` if it has none.
fn parse_certificates(pem: &str) -> Option<Vec<CertificateDer<'static>>> {
    let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes()).map_while(Result::ok).collect();
    (!certificates.is_empty()).then_some(certificates)
}

fn load_system_roots() -> Result<Vec<CertificateDer<'static>>, &'static str> {
    let certificates = rustls_native_certs::load_native_certs().certs;
    if certificates.is_empty() {
        return Err("tls_config: no system root certificates found; set ca_file");
    }
    Ok(certificates)
}

/// Parses a client certificate and its key, and checks that they match. rustls' own check rejects X.509
/// version 1, which `openssl x509 -req` creates and many servers accept.
fn parse_identity(pem: &str, provider: &CryptoProvider) -> Result<CertifiedKey, &'static str> {
    let chain = parse_certificates(pem).ok_or("no certificate found")?;
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| "no private key found")?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        "the key is invalid or unsupported; use an RSA key of 2048 to 4096 bits, or a P-256, P-384 or Ed25519 key"
    })?;

    let (_, certificate) = X509Certificate::from_der(&chain[0]).map_err(|_| "the certificate is invalid")?;
    if key.public_key().is_some_and(|public_key| public_key[..] != *certificate.public_key().raw) {
        return Err("the key does not belong to the certificate");
    }
    Ok(CertifiedKey::new(chain.clone(), key))
}

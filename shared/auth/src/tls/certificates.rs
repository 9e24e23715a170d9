//! Client certificate verification: the authentication type, the trusted CAs and the allowed SANs.

use std::net::IpAddr;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::error::{WebConfigError, invalid_config};

/// The value of `client_auth_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAuthType {
    NotRequested,
    /// A certificate is optional and is not verified.
    OptionalUnverified,
    /// A certificate is required but is not verified.
    RequiredUnverified,
    /// A certificate is optional. If present, it must be signed by a trusted CA.
    OptionalVerified,
    /// A certificate that is signed by a trusted CA is required.
    RequiredVerified,
}

impl ClientAuthType {
    pub(super) fn parse(name: &str) -> Result<Self, WebConfigError> {
        Ok(match name {
            "" | "NoClientCert" => Self::NotRequested,
            "RequestClientCert" => Self::OptionalUnverified,
            // `RequireClientCert` is the legacy name.
            "RequireAnyClientCert" | "RequireClientCert" => Self::RequiredUnverified,
            "VerifyClientCertIfGiven" => Self::OptionalVerified,
            "RequireAndVerifyClientCert" => Self::RequiredVerified,
            other => {
                return invalid_config(format!(
                    "tls_server_config: client_auth_type: unknown value {other:?}"
                ));
            }
        })
    }

    fn is_mandatory(self) -> bool {
        matches!(self, Self::RequiredUnverified | Self::RequiredVerified)
    }
}

/// Builds the verifier for client certificates.
pub(super) fn build_client_verifier(
    client_auth: ClientAuthType,
    client_cas: Vec<CertificateDer<'static>>,
    allowed_sans: Vec<String>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, WebConfigError> {
    if client_auth == ClientAuthType::NotRequested {
        if !client_cas.is_empty() || !allowed_sans.is_empty() {
            return invalid_config(
                "tls_server_config: client_ca or client_allowed_sans is set, but client_auth_type does \
                 not request client certificates; set it to RequireAndVerifyClientCert",
            );
        }
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let chain_verifier = match client_auth {
        ClientAuthType::OptionalVerified | ClientAuthType::RequiredVerified => {
            let mut roots = RootCertStore::empty();
            for ca in client_cas {
                roots
                    .add(ca)
                    .map_err(|error| WebConfigError(format!("tls_server_config: client_ca: {error}")))?;
            }
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
            let built = builder.build();
            Some(built.map_err(|error| WebConfigError(format!("tls_server_config: client_ca: {error}")))?)
        }
        _ => None,
    };
    Ok(Arc::new(AllowlistVerifier {
        chain_verifier,
        is_mandatory: client_auth.is_mandatory(),
        allowed_sans,
        provider: Arc::clone(provider),
    }))
}

#[derive(Debug)]
struct AllowlistVerifier {
    /// Verifies the certificate chain, if the authentication type requires that.
    chain_verifier: Option<Arc<dyn ClientCertVerifier>>,
    is_mandatory: bool,
    /// If this list is not empty, a certificate must have one of these SANs.
    allowed_sans: Vec<String>,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for AllowlistVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chain_verifier.as_ref().map_or(&[], |chain_verifier| chain_verifier.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(chain_verifier) = &self.chain_verifier {
            chain_verifier.verify_client_cert(certificate, intermediates, now)?;
        }
        if !self.allowed_sans.is_empty()
            && !subject_alt_names(certificate).iter().any(|name| self.allowed_sans.contains(name))
        {
            return Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure));
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Returns the certificate's subject alternative names: DNS names, IP addresses, email addresses and URIs.
pub(super) fn subject_alt_names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(names)) = parsed.subject_alternative_name() else { return Vec::new() };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) | GeneralName::RFC822Name(name) | GeneralName::URI(name) => {
            Some((*name).to_owned())
        }
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|bytes| IpAddr::from(bytes).to_string()),
        },
        _ => None,
    };
    names.value.general_names.iter().filter_map(name).collect()
}

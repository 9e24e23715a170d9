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

use crate::error::{WebConfigError, wrong};

/// The value of `client_auth_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClientAuthType {
    Nothing,
    /// A certificate is optional and is not verified.
    Any,
    /// A certificate is required but is not verified.
    SomeCertificate,
    /// A certificate is optional. If present, it must be signed by a trusted CA.
    VerifiedIfGiven,
    /// A certificate that is signed by a trusted CA is required.
    Verified,
}

impl ClientAuthType {
    pub(super) fn read(name: &str) -> Result<Self, WebConfigError> {
        Ok(match name {
            "" | "NoClientCert" => Self::Nothing,
            "RequestClientCert" => Self::Any,
            // `RequireClientCert` is the legacy name.
            "RequireAnyClientCert" | "RequireClientCert" => Self::SomeCertificate,
            "VerifyClientCertIfGiven" => Self::VerifiedIfGiven,
            "RequireAndVerifyClientCert" => Self::Verified,
            other => return wrong(format!("tls_server_config: client_auth_type: there is no {other:?}")),
        })
    }

    fn is_mandatory(self) -> bool {
        matches!(self, Self::SomeCertificate | Self::Verified)
    }
}

/// Builds the verifier for client certificates.
pub(super) fn verifier(
    asked: ClientAuthType,
    authorities: Vec<CertificateDer<'static>>,
    allowed: Vec<String>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, WebConfigError> {
    if asked == ClientAuthType::Nothing {
        if !authorities.is_empty() || !allowed.is_empty() {
            return wrong(
                "tls_server_config: certificates of clients are described, but client_auth_type asks for none: say \
                 RequireAndVerifyClientCert",
            );
        }
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let signed = match asked {
        ClientAuthType::VerifiedIfGiven | ClientAuthType::Verified => {
            let mut roots = RootCertStore::empty();
            for authority in authorities {
                roots
                    .add(authority)
                    .map_err(|error| WebConfigError(format!("tls_server_config: client_ca: {error}")))?;
            }
            let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
            let built = builder.build();
            Some(built.map_err(|error| WebConfigError(format!("tls_server_config: client_ca: {error}")))?)
        }
        _ => None,
    };
    Ok(Arc::new(AllowlistVerifier {
        signed,
        is_mandatory: asked.is_mandatory(),
        allowed,
        provider: Arc::clone(provider),
    }))
}

#[derive(Debug)]
struct AllowlistVerifier {
    /// Verifies the certificate chain, if the authentication type requires that.
    signed: Option<Arc<dyn ClientCertVerifier>>,
    is_mandatory: bool,
    /// If this list is not empty, a certificate must have one of these SANs.
    allowed: Vec<String>,
    provider: Arc<CryptoProvider>,
}

impl ClientCertVerifier for AllowlistVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.signed.as_ref().map_or(&[], |signed| signed.root_hint_subjects())
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if let Some(signed) = &self.signed {
            signed.verify_client_cert(certificate, others, now)?;
        }
        if !self.allowed.is_empty() && !names(certificate).iter().any(|name| self.allowed.contains(name)) {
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
pub(super) fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, read)) = X509Certificate::from_der(certificate) else { return Vec::new() };
    let Ok(Some(names)) = read.subject_alternative_name() else { return Vec::new() };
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

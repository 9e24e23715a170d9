//! Reads response bodies and describes failed requests.

use std::error::Error;
use std::io;

use reqwest::Response;
use rustls::{AlertDescription, CertificateError};

use crate::error::HttpError;

/// Maximum size of an error response body that is read. Only the first `MAX_REASON_CHARS` characters are
/// reported.
const MAX_REASON_BYTES: usize = 4096;
const MAX_REASON_CHARS: usize = 200;

/// Formats an error with its chain of causes and without the URL. For a connection error, it omits the
/// generic outer messages, so that the reason fits in a table cell.
#[must_use]
pub fn error_message(error: reqwest::Error) -> String {
    let error = error.without_url();
    let reason = error.source().filter(|_| error.is_connect()).and_then(|client_error| client_error.source());
    describe_causes(reason.unwrap_or(&error))
}

/// Formats an error with its chain of causes, followed by the remedy if it is a common TLS failure.
pub(crate) fn describe_causes(error: &(dyn Error + 'static)) -> String {
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }

    match find_tls_error(error).and_then(tls_remedy) {
        Some(remedy) => format!("{text}; {remedy}"),
        None => text,
    }
}

fn find_tls_error<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a rustls::Error> {
    // The source of an I/O error skips the error that it wraps.
    if let Some(wrapped) = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref) {
        return find_tls_error(wrapped);
    }
    error.downcast_ref::<rustls::Error>().or_else(|| find_tls_error(error.source()?))
}

fn tls_remedy(error: &rustls::Error) -> Option<&'static str> {
    use rustls::Error::{AlertReceived, InvalidCertificate};

    Some(match error {
        InvalidCertificate(CertificateError::UnknownIssuer) => {
            "set tls_config.ca_file to the certificate's CA"
        }
        InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "set tls_config.server_name to one of the certificate's subject alternative names"
        }
        InvalidCertificate(CertificateError::Other(_)) => {
            "the server's certificate must be X.509 version 3, and one with CA:TRUE must itself be in \
             tls_config.ca_file"
        }
        InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        ) => {
            "add the server's own certificate to tls_config.ca_file, or use a CA with an RSA, P-256 or P-384 key"
        }
        AlertReceived(AlertDescription::HandshakeFailure) => {
            "the server may require a client certificate, or have an unsupported key such as P-521; give it an \
             RSA, P-256, P-384 or Ed25519 key"
        }
        _ => return None,
    })
}

/// Reads the body of a response, without decompressing it.
///
/// # Errors
/// If the connection fails or the body is larger than `max_bytes`.
pub async fn read_body(mut response: Response, max_bytes: usize) -> Result<Vec<u8>, HttpError> {
    /// Limits the memory that a server can reserve without sending data.
    const MAX_INITIAL_CAPACITY: usize = 1 << 20;

    let too_large = || format!("response exceeds the size limit of {max_bytes} bytes");
    let announced = usize::try_from(response.content_length().unwrap_or(0)).unwrap_or(usize::MAX);
    if announced > max_bytes {
        return Err(HttpError(too_large()));
    }
    let mut body = Vec::with_capacity(announced.min(MAX_INITIAL_CAPACITY));
    while let Some(chunk) = response.chunk().await.map_err(error_message)? {
        if chunk.len() > max_bytes - body.len() {
            return Err(HttpError(too_large()));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// Describes an unsuccessful response. The body is left out if it contains one of `sensitive_values`.
pub(crate) async fn describe_rejection(mut response: Response, sensitive_values: &[String]) -> String {
    let status = response.status();
    let mut bytes = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        bytes.extend_from_slice(&chunk);
        if bytes.len() >= MAX_REASON_BYTES {
            bytes.truncate(MAX_REASON_BYTES);
            break;
        }
    }
    if status.is_redirection() {
        return format!(
            "server responded with {status} and the redirect was not followed; configure the \
             redirect target directly"
        );
    }
    let text = String::from_utf8_lossy(&bytes);
    let reason: String = text.trim().chars().take(MAX_REASON_CHARS).collect();
    // Some servers echo the rejected request, including its credentials.
    let has_secret =
        sensitive_values.iter().any(|secret| !secret.is_empty() && text.contains(secret.as_str()));
    if reason.is_empty() || has_secret {
        return format!("server responded with {status}");
    }
    format!("server responded with {status}: {reason}")
}

//! The HTTP client for an Alertmanager: authentication, TLS, timeouts and redirects.

use std::error::Error;
use std::fmt::{self, Debug, Formatter};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Identity, Response, StatusCode, Url, tls};
use serde::Deserialize;
use tricord_model::HumanDuration;

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_REDIRECTS: usize = 10;
/// Alerts are resent about once a minute. By then a NAT or load balancer may have silently dropped an idle
/// connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum size of an error response body that is read. Only the first `MAX_REASON_CHARS` characters are
/// reported.
const MAX_REASON_BYTES: usize = 4096;
const MAX_REASON_CHARS: usize = 200;

/// A password or key that is redacted in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct Secret(pub(crate) String);

impl Debug for Secret {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.write_str("…")
    }
}

/// A value that is set inline in the configuration, or read from a file that may change at runtime.
#[derive(Clone, Debug)]
pub(crate) enum InlineOrFile {
    Inline(Secret),
    File(PathBuf),
}

impl InlineOrFile {
    fn read(&self) -> Result<String, String> {
        match self {
            Self::Inline(text) => Ok(text.0.clone()),
            Self::File(path) => {
                let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES);
                let text = String::from_utf8(bytes.map_err(|error| error.to_string())?);
                Ok(text.map_err(|_| format!("{} is not valid UTF-8", path.display()))?.trim().to_owned())
            }
        }
    }
}

/// The credentials for the `Authorization` header.
#[derive(Clone, Debug)]
pub(crate) enum HttpAuth {
    Basic {
        name: InlineOrFile,
        password: InlineOrFile,
    },
    /// Any other authentication scheme, such as `Bearer`.
    Custom {
        kind: String,
        credentials: InlineOrFile,
    },
}

/// Certificates and permitted TLS versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsSettings {
    /// The CA bundle that verifies the Alertmanager. `None` uses the system's root certificates.
    pub(crate) ca: Option<InlineOrFile>,
    /// The client certificate and its key.
    pub(crate) identity: Option<(InlineOrFile, InlineOrFile)>,
    pub(crate) insecure_skip_verify: bool,
    pub(crate) min_version: Option<tls::Version>,
    pub(crate) max_version: Option<tls::Version>,
}

/// The HTTP client settings of one Alertmanager set.
#[derive(Clone, Debug)]
pub(crate) struct HttpSettings {
    pub(crate) auth: Option<HttpAuth>,
    pub(crate) tls: TlsSettings,
    pub(crate) timeout: Duration,
    pub(crate) follows_redirects: bool,
    /// Whether the scheme is `http`, in which case the client also works without system root certificates.
    pub(crate) is_plaintext: bool,
}

/// The current values of the credential and TLS settings. The client is rebuilt when they change.
#[derive(PartialEq)]
struct ResolvedSecrets {
    authorization: Option<HeaderValue>,
    /// Strings that must not appear in error messages.
    sensitive_values: Vec<String>,
    ca: Option<String>,
    identity: Option<String>,
}

/// An HTTP client, together with the settings and secrets that it was built from.
pub(crate) struct AlertmanagerClient {
    settings: Arc<HttpSettings>,
    resolved: ResolvedSecrets,
    client: reqwest::Client,
}

impl HttpSettings {
    fn resolve_secrets(&self) -> Result<ResolvedSecrets, String> {
        let (mut sensitive_values, mut authorization) = (Vec::new(), None);
        if let Some(auth) = &self.auth {
            let (kind, credentials) = match auth {
                HttpAuth::Basic { name, password } => {
                    let password = password.read()?;
                    let pair = STANDARD.encode(format!("{}:{password}", name.read()?));
                    sensitive_values.push(password);
                    ("Basic", pair)
                }
                HttpAuth::Custom { kind, credentials } => (kind.as_str(), credentials.read()?),
            };
            let value = HeaderValue::from_str(&format!("{kind} {credentials}"));
            let mut value = value.map_err(|_| {
                "the Authorization header contains a line break or another invalid character".to_owned()
            })?;
            value.set_sensitive(true);
            authorization = Some(value);
            sensitive_values.push(credentials);
        }
        sensitive_values.retain(|secret| !secret.is_empty());
        let identity = match &self.tls.identity {
            Some((certificate, key)) => Some(format!("{}\n{}", certificate.read()?, key.read()?)),
            None => None,
        };
        let ca = self.tls.ca.as_ref().map(InlineOrFile::read).transpose()?;
        Ok(ResolvedSecrets { authorization, sensitive_values, ca, identity })
    }

    /// Builds a client. Without a configured CA, it trusts the system's root certificates if
    /// `use_system_roots` is set, and no certificates otherwise.
    fn build_client(
        &self,
        resolved: &ResolvedSecrets,
        use_system_roots: bool,
    ) -> Result<reqwest::Client, String> {
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("tricord/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .http1_only()
            .pool_idle_timeout(IDLE_TIMEOUT)
            // `post_with_redirects` handles redirects. reqwest would turn some of them into a GET, which
            // succeeds without delivering the alerts.
            .redirect(Policy::none())
            .tls_danger_accept_invalid_certs(self.tls.insecure_skip_verify);
        if let Some(ca) = &resolved.ca {
            let parsed = Certificate::from_pem_bundle(ca.as_bytes());
            let certificates = parsed.map_err(|error| format!("tls_config: ca: {}", error_message(error)))?;
            if certificates.is_empty() {
                return Err("tls_config: ca: no certificate found".to_owned());
            }
            builder = builder.tls_certs_only(certificates);
        } else if !use_system_roots {
            builder = builder.tls_certs_only([]);
        }
        if let Some(identity_pem) = &resolved.identity {
            let identity = Identity::from_pem(identity_pem.as_bytes());
            builder = builder.identity(
                identity.map_err(|error| format!("tls_config: cert and key: {}", error_message(error)))?,
            );
        }
        if let Some(min_version) = self.tls.min_version {
            builder = builder.tls_version_min(min_version);
        }
        if let Some(max_version) = self.tls.max_version {
            builder = builder.tls_version_max(max_version);
        }
        builder.build().map_err(error_message)
    }
}

impl AlertmanagerClient {
    /// Rereads the credential and TLS files. Returns `cached` if neither they nor the settings have changed,
    /// and a new client otherwise.
    pub(crate) fn reuse_or_build(cached: Option<Self>, settings: Arc<HttpSettings>) -> Result<Self, String> {
        let resolved = settings.resolve_secrets()?;
        if let Some(cached) =
            cached.filter(|cached| Arc::ptr_eq(&cached.settings, &settings) && cached.resolved == resolved)
        {
            return Ok(cached);
        }
        let mut client = settings.build_client(&resolved, true);
        if client.is_err() && settings.is_plaintext {
            // Minimal container images have no root certificates, and plain HTTP does not need any.
            client = settings.build_client(&resolved, false);
        }
        Ok(Self { client: client?, settings, resolved })
    }

    /// Posts a JSON body. The error message contains no secrets.
    pub(crate) async fn post(&self, url: &Url, body: Vec<u8>) -> Result<(), String> {
        let timeout = self.settings.timeout;
        let result = tokio::time::timeout(timeout, self.post_with_redirects(url, body.into())).await;
        result.unwrap_or_else(|_| {
            let timeout = HumanDuration::from_millis(u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX));
            Err(format!("request timed out after {timeout}"))
        })
    }

    async fn post_with_redirects(&self, url: &Url, body: Bytes) -> Result<(), String> {
        let mut target = url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let mut request =
                self.client.post(target.clone()).header(CONTENT_TYPE, "application/json").body(body.clone());
            if let Some(authorization) =
                self.resolved.authorization.as_ref().filter(|_| may_forward_credentials(url, &target))
            {
                request = request.header(AUTHORIZATION, authorization);
            }
            let response = request.send().await.map_err(error_message)?;
            if response.status().is_success() {
                return Ok(());
            }
            match self.redirect_target(&target, &response) {
                Some(next) => target = next,
                None => return Err(self.describe_rejection(response).await),
            }
        }
        Err(format!("more than {MAX_REDIRECTS} redirects"))
    }

    /// Returns the URL to repeat the request at, if the response is a redirect that should be followed.
    fn redirect_target(&self, from: &Url, response: &Response) -> Option<Url> {
        // Only 307 and 308 preserve the request method.
        let preserves_method =
            matches!(response.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        let location = response
            .headers()
            .get(LOCATION)
            .filter(|_| preserves_method && self.settings.follows_redirects)?;
        from.join(location.to_str().ok()?).ok().filter(|next| matches!(next.scheme(), "http" | "https"))
    }

    async fn describe_rejection(&self, mut response: Response) -> String {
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
        if reason.is_empty() || self.resolved.sensitive_values.iter().any(|secret| text.contains(secret)) {
            return format!("server responded with {status}");
        }
        format!("server responded with {status}: {reason}")
    }
}

/// Returns whether every `%` in a URL component is followed by two hex digits. `Url` and `percent_encoding`
/// pass malformed escapes through.
pub(crate) fn has_valid_escapes(text: &str) -> bool {
    let is_escape = |after: &str| {
        after.as_bytes().get(..2).is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
    };
    text.split('%').skip(1).all(is_escape)
}

/// Returns whether the credentials for `configured` may be sent to `target`: it must have the same origin, or
/// be an upgrade to HTTPS on the same host.
fn may_forward_credentials(configured: &Url, target: &Url) -> bool {
    let is_upgrade = configured.scheme() == "http" && target.scheme() == "https";
    configured.host() == target.host() && (is_upgrade || configured.origin() == target.origin())
}

/// Formats an error with its chain of causes and without the URL.
fn error_message(error: reqwest::Error) -> String {
    let error = error.without_url();
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(inner) = cause {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_forwarded_only_to_the_same_host() {
        let configured = Url::parse("http://am:9093/api/v2/alerts").unwrap();
        for (target, expected) in [
            ("http://am:9093/alertmanager/api/v2/alerts", true),
            ("https://am/api/v2/alerts", true),
            ("http://am:9094/api/v2/alerts", false),
            ("http://other:9093/api/v2/alerts", false),
            ("https://other/api/v2/alerts", false),
        ] {
            assert_eq!(
                may_forward_credentials(&configured, &Url::parse(target).unwrap()),
                expected,
                "{target}"
            );
        }
        let encrypted = Url::parse("https://am/api/v2/alerts").unwrap();
        assert!(!may_forward_credentials(&encrypted, &Url::parse("http://am/api/v2/alerts").unwrap()));
    }

    #[test]
    fn debug_output_hides_passwords() {
        let password = InlineOrFile::Inline(Secret("hunter2".to_owned()));
        let auth = HttpAuth::Basic { name: InlineOrFile::Inline(Secret("ann".to_owned())), password };
        assert!(!format!("{auth:?}").contains("hunter2"));
    }
}

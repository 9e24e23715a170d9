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
const IDLE_FOR: Duration = Duration::from_secs(15);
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
pub(crate) enum Text {
    Here(Secret),
    In(PathBuf),
}

impl Text {
    fn read(&self) -> Result<String, String> {
        match self {
            Self::Here(text) => Ok(text.0.clone()),
            Self::In(path) => {
                let bytes = tricord_files::read_limited(path, MAX_FILE_BYTES);
                let text = String::from_utf8(bytes.map_err(|error| error.to_string())?);
                Ok(text.map_err(|_| format!("{} is not text", path.display()))?.trim().to_owned())
            }
        }
    }
}

/// The credentials for the `Authorization` header.
#[derive(Clone, Debug)]
pub(crate) enum Login {
    Basic {
        name: Text,
        password: Text,
    },
    /// Any other authentication scheme, such as `Bearer`.
    Other {
        kind: String,
        credentials: Text,
    },
}

/// Certificates and permitted TLS versions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tls {
    /// The CA bundle that verifies the Alertmanager. `None` uses the system's root certificates.
    pub(crate) authority: Option<Text>,
    /// The client certificate and its key.
    pub(crate) own: Option<(Text, Text)>,
    pub(crate) trusts_anybody: bool,
    pub(crate) least: Option<tls::Version>,
    pub(crate) most: Option<tls::Version>,
}

/// The HTTP client settings of one Alertmanager set.
#[derive(Clone, Debug)]
pub(crate) struct Http {
    pub(crate) login: Option<Login>,
    pub(crate) tls: Tls,
    pub(crate) timeout: Duration,
    pub(crate) follows_redirects: bool,
    /// Whether the scheme is `http`, in which case the client also works without system root certificates.
    pub(crate) is_plain: bool,
}

/// The current values of the credential and TLS settings. The client is rebuilt when they change.
#[derive(PartialEq)]
struct Texts {
    authorization: Option<HeaderValue>,
    /// Strings that must not appear in error messages.
    secrets: Vec<String>,
    authority: Option<String>,
    own: Option<String>,
}

/// An HTTP client, together with the settings and secrets that it was built from.
pub(crate) struct Client {
    settings: Arc<Http>,
    texts: Texts,
    client: reqwest::Client,
}

impl Http {
    fn texts(&self) -> Result<Texts, String> {
        let (mut secrets, mut authorization) = (Vec::new(), None);
        if let Some(login) = &self.login {
            let (kind, credentials) = match login {
                Login::Basic { name, password } => {
                    let password = password.read()?;
                    let pair = STANDARD.encode(format!("{}:{password}", name.read()?));
                    secrets.push(password);
                    ("Basic", pair)
                }
                Login::Other { kind, credentials } => (kind.as_str(), credentials.read()?),
            };
            let value = HeaderValue::from_str(&format!("{kind} {credentials}"));
            let mut value =
                value.map_err(|_| "what is to be sent as `Authorization` has line breaks".to_owned())?;
            value.set_sensitive(true);
            authorization = Some(value);
            secrets.push(credentials);
        }
        secrets.retain(|secret| !secret.is_empty());
        let own = match &self.tls.own {
            Some((certificate, key)) => Some(format!("{}\n{}", certificate.read()?, key.read()?)),
            None => None,
        };
        let authority = self.tls.authority.as_ref().map(Text::read).transpose()?;
        Ok(Texts { authorization, secrets, authority, own })
    }

    /// Builds a client. Without a configured CA, it trusts the system's root certificates if
    /// `use_system_roots` is set, and no certificates otherwise.
    fn build(&self, texts: &Texts, has_list: bool) -> Result<reqwest::Client, String> {
        let mut builder = reqwest::Client::builder()
            .user_agent(concat!("tricord/", env!("CARGO_PKG_VERSION")))
            .no_proxy()
            .http1_only()
            .pool_idle_timeout(IDLE_FOR)
            // `post_with_redirects` handles redirects. reqwest would turn some of them into a GET, which
            // succeeds without delivering the alerts.
            .redirect(Policy::none())
            .tls_danger_accept_invalid_certs(self.tls.trusts_anybody);
        if let Some(authority) = &texts.authority {
            let read = Certificate::from_pem_bundle(authority.as_bytes());
            let certificates = read.map_err(|error| format!("tls_config: ca: {}", why(error)))?;
            if certificates.is_empty() {
                return Err("tls_config: ca: there is no certificate in it".to_owned());
            }
            builder = builder.tls_certs_only(certificates);
        } else if !has_list {
            builder = builder.tls_certs_only([]);
        }
        if let Some(own) = &texts.own {
            let identity = Identity::from_pem(own.as_bytes());
            builder = builder
                .identity(identity.map_err(|error| format!("tls_config: cert and key: {}", why(error)))?);
        }
        if let Some(least) = self.tls.least {
            builder = builder.tls_version_min(least);
        }
        if let Some(most) = self.tls.most {
            builder = builder.tls_version_max(most);
        }
        builder.build().map_err(why)
    }
}

impl Client {
    /// Rereads the credential and TLS files. Returns `cached` if neither they nor the settings have changed,
    /// and a new client otherwise.
    pub(crate) fn current(known: Option<Self>, settings: Arc<Http>) -> Result<Self, String> {
        let texts = settings.texts()?;
        if let Some(known) =
            known.filter(|known| Arc::ptr_eq(&known.settings, &settings) && known.texts == texts)
        {
            return Ok(known);
        }
        let mut client = settings.build(&texts, true);
        if client.is_err() && settings.is_plain {
            // Minimal container images have no root certificates, and plain HTTP does not need any.
            client = settings.build(&texts, false);
        }
        Ok(Self { client: client?, settings, texts })
    }

    /// Posts a JSON body. The error message contains no secrets.
    pub(crate) async fn post(&self, url: &Url, body: Vec<u8>) -> Result<(), String> {
        let limit = self.settings.timeout;
        let sent = tokio::time::timeout(limit, self.follow(url, body.into())).await;
        sent.unwrap_or_else(|_| {
            let limit = HumanDuration::from_millis(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
            Err(format!("no answer within {limit}"))
        })
    }

    async fn follow(&self, url: &Url, body: Bytes) -> Result<(), String> {
        let mut to = url.clone();
        for _ in 0..=MAX_REDIRECTS {
            let mut request =
                self.client.post(to.clone()).header(CONTENT_TYPE, "application/json").body(body.clone());
            if let Some(authorization) = self.texts.authorization.as_ref().filter(|_| may_know(url, &to)) {
                request = request.header(AUTHORIZATION, authorization);
            }
            let answer = request.send().await.map_err(why)?;
            if answer.status().is_success() {
                return Ok(());
            }
            match self.next(&to, &answer) {
                Some(next) => to = next,
                None => return Err(self.refusal(answer).await),
            }
        }
        Err(format!("more than {MAX_REDIRECTS} redirects"))
    }

    /// Returns the URL to repeat the request at, if the response is a redirect that should be followed.
    fn next(&self, from: &Url, answer: &Response) -> Option<Url> {
        // Only 307 and 308 preserve the request method.
        let is_same =
            matches!(answer.status(), StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT);
        let location =
            answer.headers().get(LOCATION).filter(|_| is_same && self.settings.follows_redirects)?;
        from.join(location.to_str().ok()?).ok().filter(|next| matches!(next.scheme(), "http" | "https"))
    }

    async fn refusal(&self, mut answer: Response) -> String {
        let status = answer.status();
        let mut bytes = Vec::new();
        while let Ok(Some(chunk)) = answer.chunk().await {
            bytes.extend_from_slice(&chunk);
            if bytes.len() >= MAX_REASON_BYTES {
                bytes.truncate(MAX_REASON_BYTES);
                break;
            }
        }
        if status.is_redirection() {
            return format!(
                "it answers {status}, which alerts do not follow: name the address that it leads to"
            );
        }
        let text = String::from_utf8_lossy(&bytes);
        let reason: String = text.trim().chars().take(MAX_REASON_CHARS).collect();
        // Some servers echo the rejected request, including its credentials.
        if reason.is_empty() || self.texts.secrets.iter().any(|secret| text.contains(secret)) {
            return format!("it answers {status}");
        }
        format!("it answers {status}: {reason}")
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
fn may_know(own: &Url, other: &Url) -> bool {
    let is_upgrade = own.scheme() == "http" && other.scheme() == "https";
    own.host() == other.host() && (is_upgrade || own.origin() == other.origin())
}

/// Formats an error with its chain of causes and without the URL.
fn why(error: reqwest::Error) -> String {
    let error = error.without_url();
    let (mut text, mut cause) = (error.to_string(), error.source());
    while let Some(inner) = cause {
        let said = inner.to_string();
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_stay_with_their_host() {
        let own = Url::parse("http://am:9093/api/v2/alerts").unwrap();
        for (other, expected) in [
            ("http://am:9093/alertmanager/api/v2/alerts", true),
            ("https://am/api/v2/alerts", true),
            ("http://am:9094/api/v2/alerts", false),
            ("http://other:9093/api/v2/alerts", false),
            ("https://other/api/v2/alerts", false),
        ] {
            assert_eq!(may_know(&own, &Url::parse(other).unwrap()), expected, "{other}");
        }
        let encrypted = Url::parse("https://am/api/v2/alerts").unwrap();
        assert!(!may_know(&encrypted, &Url::parse("http://am/api/v2/alerts").unwrap()));
    }

    #[test]
    fn nothing_shows_a_password() {
        let password = Text::Here(Secret("hunter2".to_owned()));
        let login = Login::Basic { name: Text::Here(Secret("ann".to_owned())), password };
        assert!(!format!("{login:?}").contains("hunter2"));
    }
}

//! Validated HTTP client settings, and the request headers that they produce.

use std::path::PathBuf;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName};

use crate::oauth2::OAuth2Settings;
use crate::secret::{InlineOrFile, sensitive_header};
use crate::transport::TransportSettings;

/// Validated HTTP client settings. Equal settings produce the same requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSettings {
    pub(crate) auth: Option<HttpAuth>,
    pub(crate) headers: Vec<(HeaderName, InlineOrFile)>,
    pub(crate) transport: TransportSettings,
    pub(crate) follows_redirects: bool,
}

/// The source of the `Authorization` header.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    OAuth2(Box<OAuth2Settings>),
}

/// The current values of the configured headers, including `Authorization` unless it comes from OAuth 2.0.
#[derive(Default)]
pub(crate) struct Credentials {
    pub(crate) headers: HeaderMap,
    /// Strings that must not appear in error messages.
    pub(crate) sensitive_values: Vec<String>,
}

impl HttpSettings {
    /// Sets how long an idle connection is kept. The default is 5 minutes.
    #[must_use]
    pub fn with_idle_timeout(mut self, timeout: Duration) -> Self {
        self.transport.idle_timeout = timeout;
        self
    }

    /// Sends all requests to a Unix socket, regardless of the host in their URL and of the proxy settings.
    #[must_use]
    pub fn with_unix_socket(mut self, path: PathBuf) -> Self {
        self.transport.unix_socket = Some(path);
        self
    }

    /// Refuses connections to [link-local addresses](crate::link_local). The settings must have no proxy and no
    /// `server_name`, whose connections are not checked.
    #[must_use]
    pub fn without_link_local(mut self) -> Self {
        self.transport.denies_link_local = true;
        self
    }

    /// Gives each request a new connection and a full TLS handshake, so that it finds what a new client would. It also
    /// disables HTTP/2, whose errors can quote the server.
    #[must_use]
    pub fn for_probes(mut self) -> Self {
        self.transport.reuses_connections = false;
        self.transport.enable_http2 = false;
        self
    }

    /// Returns whether any value comes from a file.
    pub(crate) fn has_files(&self) -> bool {
        let has_auth_files = match &self.auth {
            None => false,
            Some(HttpAuth::Basic { name, password }) => name.is_file() || password.is_file(),
            Some(HttpAuth::Custom { credentials, .. }) => credentials.is_file(),
            Some(HttpAuth::OAuth2(oauth2)) => oauth2.has_files(),
        };
        has_auth_files
            || self.transport.tls.has_files()
            || self.headers.iter().any(|(_, value)| value.is_file())
    }

    /// Reads the credentials and header values, using blocking I/O.
    pub(crate) fn read_credentials(&self) -> Result<Credentials, String> {
        let mut resolved = Credentials::default();
        let authorization = match &self.auth {
            Some(HttpAuth::Basic { name, password }) => {
                let password = password.read()?;
                let pair = STANDARD.encode(format!("{}:{password}", name.read()?));
                resolved.sensitive_values.push(password);
                Some(("Basic", pair))
            }
            Some(HttpAuth::Custom { kind, credentials }) => Some((kind.as_str(), credentials.read()?)),
            Some(HttpAuth::OAuth2(_)) | None => None,
        };
        if let Some((kind, credentials)) = authorization {
            let value = sensitive_header("Authorization", &format!("{kind} {credentials}"))?;
            resolved.headers.insert(AUTHORIZATION, value);
            resolved.sensitive_values.push(credentials);
        }
        for (name, value) in &self.headers {
            let text = value.read()?;
            resolved.headers.append(name.clone(), sensitive_header(name.as_str(), &text)?);
            resolved.sensitive_values.push(text);
        }
        Ok(resolved)
    }
}

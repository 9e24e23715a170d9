//! The HTTP client settings as they are written in a Prometheus configuration, and their validation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use reqwest::header::HeaderName;
use serde::Deserialize;

use crate::error::HttpError;
use crate::oauth2::OAuth2Config;
use crate::secret::{InlineOrFile, Secret, SecretRef};
use crate::settings::{HttpAuth, HttpSettings};
use crate::tls::TlsConfig;
use crate::transport::{ProxySettings, TransportSettings};

/// Headers that the client or its callers set.
const RESERVED_HEADERS: [&str; 12] = [
    "accept-encoding",
    "authorization",
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "host",
    "keep-alive",
    "proxy-authorization",
    "transfer-encoding",
    "user-agent",
    "x-prometheus-scrape-timeout-seconds",
];

/// Defines a struct with the given fields and those of [`HttpClientConfig`], and its method
/// `take_http_config`. The struct must derive `Deserialize` with `#[serde(default)]`.
///
/// `#[serde(flatten)]` would disable `deny_unknown_fields` and lose the positions of errors.
#[macro_export]
macro_rules! with_http_client_fields {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident { $($fields:tt)* }) => {
        $(#[$attribute])*
        $visibility struct $name {
            basic_auth: Option<$crate::BasicAuthConfig>,
            authorization: Option<$crate::AuthorizationConfig>,
            bearer_token: Option<$crate::Secret>,
            bearer_token_file: Option<::std::path::PathBuf>,
            oauth2: Option<$crate::OAuth2Config>,
            tls_config: $crate::TlsConfig,
            proxy_url: Option<$crate::Secret>,
            no_proxy: Option<String>,
            proxy_from_environment: Option<bool>,
            proxy_connect_header: ::std::collections::BTreeMap<String, Vec<$crate::Secret>>,
            follow_redirects: Option<bool>,
            enable_http2: Option<bool>,
            http_headers: ::std::collections::BTreeMap<String, $crate::HeaderConfig>,
            $($fields)*
        }

        impl $name {
            /// Moves the HTTP client settings out of this struct.
            pub(crate) fn take_http_config(&mut self) -> $crate::HttpClientConfig {
                $crate::HttpClientConfig {
                    basic_auth: self.basic_auth.take(),
                    authorization: self.authorization.take(),
                    bearer_token: self.bearer_token.take(),
                    bearer_token_file: self.bearer_token_file.take(),
                    oauth2: self.oauth2.take(),
                    tls_config: ::std::mem::take(&mut self.tls_config),
                    proxy_url: self.proxy_url.take(),
                    no_proxy: self.no_proxy.take(),
                    proxy_from_environment: self.proxy_from_environment.take(),
                    proxy_connect_header: ::std::mem::take(&mut self.proxy_connect_header),
                    follow_redirects: self.follow_redirects.take(),
                    enable_http2: self.enable_http2.take(),
                    http_headers: ::std::mem::take(&mut self.http_headers),
                    denies_link_local: false,
                }
            }
        }
    };
}

/// The HTTP client settings before validation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HttpClientConfig {
    /// Basic authentication.
    pub basic_auth: Option<BasicAuthConfig>,
    /// The scheme and credentials of the `Authorization` header.
    pub authorization: Option<AuthorizationConfig>,
    /// The legacy form of `authorization.credentials`.
    pub bearer_token: Option<Secret>,
    /// The legacy form of `authorization.credentials_file`.
    pub bearer_token_file: Option<PathBuf>,
    /// Authentication with the OAuth 2.0 client credentials grant.
    pub oauth2: Option<OAuth2Config>,
    /// Certificates and TLS versions.
    pub tls_config: TlsConfig,
    /// The URL of an HTTP proxy, which may contain credentials.
    pub proxy_url: Option<Secret>,
    /// Comma-separated domains, addresses and CIDR ranges that bypass `proxy_url`.
    pub no_proxy: Option<String>,
    /// Whether to use `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.
    pub proxy_from_environment: Option<bool>,
    /// Headers for the CONNECT requests that open tunnels through the proxy.
    pub proxy_connect_header: BTreeMap<String, Vec<Secret>>,
    /// Whether to follow redirects. Defaults to true.
    pub follow_redirects: Option<bool>,
    /// Whether to offer HTTP/2 on TLS connections. Defaults to true.
    pub enable_http2: Option<bool>,
    /// Additional request headers by name.
    pub http_headers: BTreeMap<String, HeaderConfig>,
    /// See [`HttpSettings::without_link_local`]. Files cannot set it.
    #[serde(skip)]
    pub denies_link_local: bool,
}

/// The `basic_auth` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct BasicAuthConfig {
    /// The user name.
    pub username: Option<Secret>,
    /// A file with the user name.
    pub username_file: Option<PathBuf>,
    /// Not supported.
    pub username_ref: SecretRef,
    /// The password.
    pub password: Option<Secret>,
    /// A file with the password.
    pub password_file: Option<PathBuf>,
    /// Not supported.
    pub password_ref: SecretRef,
}

/// The `authorization` section.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuthorizationConfig {
    /// The authentication scheme. Defaults to `Bearer`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// The credentials.
    pub credentials: Option<Secret>,
    /// A file with the credentials.
    pub credentials_file: Option<PathBuf>,
    /// Not supported.
    pub credentials_ref: SecretRef,
}

/// An entry of `http_headers`. The header is sent once for each value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HeaderConfig {
    /// Values that are not secret.
    pub values: Vec<String>,
    /// Secret values.
    pub secrets: Vec<Secret>,
    /// Files with one value each.
    pub files: Vec<PathBuf>,
}

impl HttpClientConfig {
    /// Returns whether every setting is unset or has its default value.
    #[must_use]
    pub fn is_default(&self) -> bool {
        let follow_redirects = self.follow_redirects.filter(|is_enabled| *is_enabled);
        let enable_http2 = self.enable_http2.filter(|is_enabled| *is_enabled);
        let proxy_from_environment = self.proxy_from_environment.filter(|is_enabled| !*is_enabled);
        *self == Self { follow_redirects, enable_http2, proxy_from_environment, ..Self::default() }
    }

    /// Validates the settings and resolves their paths against `dir`. Reads no files.
    ///
    /// # Errors
    /// If a setting is invalid or conflicts with another one.
    pub fn into_settings(self, dir: &Path) -> Result<HttpSettings, HttpError> {
        let basic = self.basic_auth.map(|basic| basic.into_auth(dir)).transpose()?;
        let authorization = self.authorization.map(|config| config.into_auth(dir)).transpose()?;
        let bearer =
            InlineOrFile::from_config("bearer_token", self.bearer_token, self.bearer_token_file, dir)?;
        let bearer = bearer.map(|credentials| HttpAuth::Custom { kind: "Bearer".to_owned(), credentials });
        let oauth2 = self.oauth2.map(|config| config.into_settings(dir)).transpose();
        let oauth2 = oauth2.map_err(|error| format!("oauth2: {error}"))?;
        let oauth2 = oauth2.map(|settings| HttpAuth::OAuth2(Box::new(settings)));
        let mut auth_methods = [basic, authorization, bearer, oauth2].into_iter().flatten();
        let auth = auth_methods.next();
        if auth_methods.next().is_some() {
            return Err(HttpError(
                "only one of basic_auth, authorization, bearer_token and oauth2 may be set".to_owned(),
            ));
        }
        let proxy = ProxySettings::from_config(self.proxy_url, self.no_proxy, self.proxy_from_environment)?;
        let tls = self.tls_config.into_settings(dir)?;
        let mut transport = TransportSettings::new(tls, proxy, self.proxy_connect_header)?;
        transport.enable_http2 = self.enable_http2.unwrap_or(true);
        transport.denies_link_local = self.denies_link_local;
        Ok(HttpSettings {
            auth,
            headers: validate_headers(self.http_headers, dir)?,
            transport,
            follows_redirects: self.follow_redirects.unwrap_or(true),
        })
    }
}

impl BasicAuthConfig {
    fn into_auth(self, dir: &Path) -> Result<HttpAuth, String> {
        let name = InlineOrFile::from_config("username", self.username, self.username_file, dir)?;
        let password = InlineOrFile::from_config("password", self.password, self.password_file, dir)?;
        Ok(HttpAuth::Basic { name: name.unwrap_or_default(), password: password.unwrap_or_default() })
    }
}

impl AuthorizationConfig {
    fn into_auth(self, dir: &Path) -> Result<HttpAuth, String> {
        let kind = self.kind.as_deref().map(str::trim).filter(|kind| !kind.is_empty()).unwrap_or("Bearer");
        if kind.eq_ignore_ascii_case("basic") {
            return Err("authorization: type Basic is not allowed; use basic_auth instead".to_owned());
        }
        let credentials =
            InlineOrFile::from_config("credentials", self.credentials, self.credentials_file, dir)?;
        Ok(HttpAuth::Custom { kind: kind.to_owned(), credentials: credentials.unwrap_or_default() })
    }
}

fn validate_headers(
    configs: BTreeMap<String, HeaderConfig>,
    dir: &Path,
) -> Result<Vec<(HeaderName, InlineOrFile)>, String> {
    let mut headers = Vec::new();
    for (name, config) in configs {
        let name = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| "http_headers: a header name contains an invalid character".to_owned())?;
        if RESERVED_HEADERS.contains(&name.as_str()) {
            return Err(format!("http_headers: the header {name} is reserved"));
        }
        let inline = config.values.into_iter().map(Secret).chain(config.secrets).map(InlineOrFile::Inline);
        let files = config.files.into_iter().map(|file| InlineOrFile::File(dir.join(file)));
        headers.extend(inline.chain(files).map(|value| (name.clone(), value)));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    with_http_client_fields! {
        #[derive(Debug, Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct JobConfig {
            name: String,
        }
    }

    fn parse(text: &str) -> Result<HttpSettings, String> {
        let parsed = tricord_yaml::from_str::<JobConfig>(&format!("{{name: a, {text}}}"));
        let mut job = parsed.map_err(|error| crate::redact_value(&error.to_string()))?;
        assert_eq!(job.name, "a");
        job.take_http_config().into_settings(Path::new("/nowhere")).map_err(|error| error.0)
    }

    #[test]
    fn errors_name_the_setting_and_hide_secrets() {
        for (text, expected) in [
            ("sigv4: {}", "unknown field `sigv4`"),
            ("basic_auth: hunter2", "basic_auth"),
            ("basic_auth: {password_ref: a}", "replace _ref with _file"),
            ("tls_config: {ca_ref: a}", "replace _ref with _file"),
            (
                "oauth2: {grant_type: jwt, client_certificate_key: hunter2, claims: {a: 1}}",
                "credentials_file",
            ),
            ("proxy_connect_header: {X-Key: [hunter2]}", "requires proxy_url"),
            ("proxy_url: 'http://a', proxy_connect_header: {'a b': [hunter2]}", "invalid character"),
            ("bearer_token: hunter2, oauth2: {client_id: a, token_url: 'http://a'}", "only one of"),
            ("oauth2: {client_id: a}", "oauth2: token_url"),
            ("tls_config: {max_version: TLS11}", "max_version \"TLS11\" is not supported"),
            ("tls_config: {min_version: TLS13, max_version: TLS12}", "higher than max_version"),
            ("tls_config: {server_name: 'a b'}", "server_name"),
            ("tls_config: {key: hunter2}", "must be set together"),
            ("proxy_url: 'socks5://ann:hunter2@a'", "proxy_url must be"),
            ("proxy_url: 'http://a', proxy_from_environment: true", "proxy_from_environment"),
            ("no_proxy: a", "no_proxy requires proxy_url"),
            ("http_headers: {Authorization: {secrets: [hunter2]}}", "authorization is reserved"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[test]
    fn null_and_empty_values_are_the_same_as_missing_ones() {
        for (text, equivalent) in [
            ("basic_auth: null, authorization: null, oauth2: null, tls_config: null, http_headers: null", ""),
            ("bearer_token: '', bearer_token_file: '', follow_redirects: null, enable_http2: null", ""),
            ("proxy_url: '', no_proxy: null, proxy_from_environment: null, proxy_connect_header: null", ""),
            ("tls_config: {insecure_skip_verify: null, server_name: '', ca_file: '', key_ref: ''}", ""),
            ("basic_auth: {username: null, password: '', password_ref: null}", "basic_auth: {}"),
            ("authorization: {type: ' '}", "authorization: {type: Bearer, credentials: ''}"),
            (
                "oauth2: {client_id: a, token_url: 'http://a', client_secret_ref: '', scopes: null, iss: ''}",
                "oauth2: {client_id: a, token_url: 'http://a'}",
            ),
        ] {
            assert_eq!(parse(text).unwrap(), parse(equivalent).unwrap(), "{text}");
        }
    }

    #[test]
    fn validation_reads_no_files_and_debug_output_hides_secrets() {
        for text in [
            "basic_auth: {username_file: missing, password: hunter2}",
            "tls_config: {ca_file: missing, cert_file: missing, key: hunter2, min_version: TLS10}",
            "oauth2: {client_id: a, client_secret: hunter2, token_url: 'https://a'}",
            "proxy_url: 'http://ann:hunter2@a', http_headers: {X-Key: {secrets: [hunter2]}}",
            "proxy_from_environment: true, proxy_connect_header: {X-Key: [hunter2]}",
        ] {
            assert!(!format!("{:?}", parse(text).unwrap()).contains("hunter2"), "{text}");
        }
    }
}

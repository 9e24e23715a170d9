//! The format of Prometheus' web configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use axum::http::{HeaderName, HeaderValue};
use serde::Deserialize;
use thiserror::Error;
use tricord_model::HumanDuration;

use super::tls::{self, Tls};
use super::users::Users;
use super::{Rate, WebRules};

/// What is wrong with a web configuration.
#[derive(Debug, Error)]
#[error("{0}")]
pub struct WebConfigError(pub(super) String);

/// Says what is wrong.
pub(super) fn wrong<T>(text: impl Into<String>) -> Result<T, WebConfigError> {
    Err(WebConfigError(text.into()))
}

/// What is wrong with the form of a file, without any of its values: some are secret.
pub(super) fn malformed(error: &tricord_yaml::Error) -> WebConfigError {
    let text = error.to_string();
    let value = ["invalid type: ", "invalid value: "]
        .iter()
        .find_map(|before| text.find(before).map(|at| at + before.len()));
    WebConfigError(match (value, text.rfind(", expected")) {
        (Some(value), Some(end)) if value < end => format!("{}…{}", &text[..value], &text[end..]),
        _ => text,
    })
}

/// A web configuration, as its file says it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebConfig {
    tls_server_config: Option<TlsConfig>,
    http_server_config: Option<HttpConfig>,
    basic_auth_users: Option<BTreeMap<String, String>>,
    rate_limit: Option<RateLimit>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TlsConfig {
    pub(super) cert: Option<String>,
    pub(super) key: Option<String>,
    pub(super) client_ca: Option<String>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    client_ca_file: Option<PathBuf>,
    pub(super) client_auth_type: Option<String>,
    pub(super) client_allowed_sans: Option<Vec<String>>,
    pub(super) cipher_suites: Option<Vec<String>>,
    pub(super) curve_preferences: Option<Vec<String>>,
    pub(super) min_version: Option<String>,
    pub(super) max_version: Option<String>,
    pub(super) prefer_server_cipher_suites: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HttpConfig {
    http2: Option<bool>,
    headers: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RateLimit {
    interval: Option<String>,
    burst: Option<u32>,
}

impl WebConfig {
    /// Reads it.
    ///
    /// # Errors
    /// [`WebConfigError`] where it has another form.
    pub fn read(text: &str) -> Result<Self, WebConfigError> {
        // A file without anything is one that asks for nothing.
        let config: Option<Self> = tricord_yaml::from_str(text).map_err(|error| malformed(&error))?;
        Ok(config.unwrap_or_default())
    }

    /// The files that it names, relative to its own place.
    pub fn files(&self) -> BTreeSet<&Path> {
        let tls = self.tls_server_config.iter();
        let files = tls.flat_map(|tls| [&tls.cert_file, &tls.key_file, &tls.client_ca_file]);
        files.flatten().map(PathBuf::as_path).filter(|path| !path.as_os_str().is_empty()).collect()
    }

    /// What it comes to, with the contents of its [`WebConfig::files`].
    ///
    /// # Errors
    /// [`WebConfigError`] for what cannot be served.
    pub fn rules(&self, files: &BTreeMap<PathBuf, Vec<u8>>) -> Result<WebRules, WebConfigError> {
        let http = self.http_server_config.as_ref();
        let has_http2 = http.and_then(|http| http.http2).unwrap_or(true);
        Ok(WebRules {
            tls: match &self.tls_server_config {
                Some(config) if *config != TlsConfig::default() => Some(Tls::new(config, files, has_http2)?),
                _ => None,
            },
            users: Users::new(self.basic_auth_users.clone().unwrap_or_default())?,
            headers: headers(http.and_then(|http| http.headers.as_ref()))?,
            rate: self.rate_limit.as_ref().map_or(Ok(None), RateLimit::rate)?,
            ..WebRules::default()
        })
    }
}

impl TlsConfig {
    /// What stands in the file itself, or in another one that it names.
    pub(super) fn pem<'a>(
        &'a self,
        what: tls::Pem,
        files: &'a BTreeMap<PathBuf, Vec<u8>>,
    ) -> Result<Option<&'a [u8]>, WebConfigError> {
        let (key, inline, path) = match what {
            tls::Pem::Certificate => ("cert", &self.cert, &self.cert_file),
            tls::Pem::Key => ("key", &self.key, &self.key_file),
            tls::Pem::ClientCa => ("client_ca", &self.client_ca, &self.client_ca_file),
        };
        let inline = inline.as_deref().filter(|text| !text.is_empty());
        match (inline, path.as_ref().filter(|path| !path.as_os_str().is_empty())) {
            (Some(_), Some(_)) => wrong(format!("{key} and {key}_file are both there: one is enough")),
            (Some(text), None) => Ok(Some(text.as_bytes())),
            (None, Some(path)) => match files.get(path) {
                Some(content) => Ok(Some(content)),
                None => wrong(format!("{key}_file: {} was not read", path.display())),
            },
            (None, None) => Ok(None),
        }
    }
}

impl RateLimit {
    /// One request more each interval, and so many at once.
    fn rate(&self) -> Result<Option<Rate>, WebConfigError> {
        let Some(text) = &self.interval else { return Ok(None) };
        let interval: HumanDuration = match text.as_str() {
            "0" => HumanDuration::default(),
            text => text.parse().map_err(|error| WebConfigError(format!("rate_limit: interval: {error}")))?,
        };
        if interval.is_zero() {
            return Ok(None);
        }
        let burst = f64::from(self.burst.unwrap_or(0));
        if burst < 1.0 {
            return wrong("rate_limit: burst must be at least 1, or no request passes");
        }
        Ok(Some(Rate { rate: 1000.0 / interval.as_millis() as f64, burst }))
    }
}

/// Headers that may be set, each with the values that it may have; none for any.
const HEADERS: [(&str, &[&str]); 5] = [
    ("Strict-Transport-Security", &[]),
    ("X-Content-Type-Options", &["nosniff"]),
    ("X-Frame-Options", &["deny", "sameorigin"]),
    ("X-XSS-Protection", &[]),
    ("Content-Security-Policy", &[]),
];

fn headers(
    asked: Option<&BTreeMap<String, String>>,
) -> Result<Vec<(HeaderName, HeaderValue)>, WebConfigError> {
    let mut headers = Vec::new();
    for (name, value) in asked.into_iter().flatten() {
        let known = HEADERS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        let Some((known, values)) = known else {
            let all = HEADERS.map(|(name, _)| name).join(", ");
            return wrong(format!("http_server_config: headers: {name:?} cannot be set, only {all}"));
        };
        // Unset, as with Prometheus.
        if value.is_empty() {
            continue;
        }
        let is_allowed = values.is_empty() || values.iter().any(|one| one.eq_ignore_ascii_case(value));
        let (true, Ok(name), Ok(value)) =
            (is_allowed, HeaderName::from_bytes(known.as_bytes()), HeaderValue::from_str(value))
        else {
            let others =
                if values.is_empty() { String::new() } else { format!(": use {}", values.join(" or ")) };
            return wrong(format!("http_server_config: headers: {known} cannot be {value:?}{others}"));
        };
        headers.push((name, value));
    }
    Ok(headers)
}

//! Parses and validates Prometheus' web configuration file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use axum::http::{HeaderName, HeaderValue};
use serde::Deserialize;
use tricord_model::HumanDuration;
use tricord_runtime::TokenRate;

use crate::error::{WebConfigError, invalid_config, redact_yaml_error};
use crate::rules::WebRules;
use crate::tls::{ServerTls, TlsConfig};
use crate::users::BasicAuthUsers;

/// The contents of a web configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WebConfig {
    tls_server_config: Option<TlsConfig>,
    http_server_config: Option<HttpConfig>,
    basic_auth_users: Option<BTreeMap<String, String>>,
    rate_limit: Option<RateLimitConfig>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HttpConfig {
    http2: Option<bool>,
    headers: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RateLimitConfig {
    interval: Option<String>,
    burst: Option<u32>,
}

impl WebConfig {
    /// Returns the bcrypt hash of each user's password, or `None` if there are no users.
    #[must_use]
    pub fn password_hashes(&self) -> Option<&BTreeMap<String, String>> {
        self.basic_auth_users.as_ref().filter(|users| !users.is_empty())
    }

    /// Parses a web configuration file.
    ///
    /// # Errors
    /// [`WebConfigError`] if the file is malformed.
    pub fn parse(text: &str) -> Result<Self, WebConfigError> {
        // An empty file is the default configuration.
        let config: Option<Self> = tricord_yaml::from_str(text).map_err(|error| redact_yaml_error(&error))?;
        Ok(config.unwrap_or_default())
    }

    /// Returns the paths that the configuration refers to. Relative paths are relative to the directory of
    /// the configuration file.
    pub fn files(&self) -> BTreeSet<&Path> {
        let tls = self.tls_server_config.iter();
        let files = tls.flat_map(|tls| [&tls.cert_file, &tls.key_file, &tls.client_ca_file]);
        files.flatten().map(PathBuf::as_path).filter(|path| !path.as_os_str().is_empty()).collect()
    }

    /// Validates the configuration and builds its rules. `files` holds the contents of [`WebConfig::files`].
    ///
    /// # Errors
    /// [`WebConfigError`] if a setting is invalid or unsupported.
    pub fn build_rules(&self, files: &BTreeMap<PathBuf, Vec<u8>>) -> Result<WebRules, WebConfigError> {
        let http = self.http_server_config.as_ref();
        let has_http2 = http.and_then(|http| http.http2).unwrap_or(true);
        Ok(WebRules {
            tls: match &self.tls_server_config {
                Some(config) if *config != TlsConfig::default() => {
                    Some(ServerTls::new(config, files, has_http2)?)
                }
                _ => None,
            },
            users: BasicAuthUsers::new(self.basic_auth_users.clone().unwrap_or_default())?,
            headers: parse_headers(http.and_then(|http| http.headers.as_ref()))?,
            rate: self.rate_limit.as_ref().map_or(Ok(None), RateLimitConfig::rate)?,
            ..WebRules::default()
        })
    }
}

impl RateLimitConfig {
    /// Returns a rate of one request per `interval` with the configured burst, or `None` if there is no
    /// limit.
    fn rate(&self) -> Result<Option<TokenRate>, WebConfigError> {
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
            return invalid_config(
                "rate_limit: burst must be at least 1, otherwise every request is rejected",
            );
        }
        Ok(Some(TokenRate { rate: 1000.0 / interval.as_millis() as f64, burst }))
    }
}

/// The configurable response headers and their allowed values. An empty list allows any value.
const ALLOWED_HEADERS: [(&str, &[&str]); 5] = [
    ("Strict-Transport-Security", &[]),
    ("X-Content-Type-Options", &["nosniff"]),
    ("X-Frame-Options", &["deny", "sameorigin"]),
    ("X-XSS-Protection", &[]),
    ("Content-Security-Policy", &[]),
];

fn parse_headers(
    configured: Option<&BTreeMap<String, String>>,
) -> Result<Vec<(HeaderName, HeaderValue)>, WebConfigError> {
    let mut headers = Vec::new();
    for (name, value) in configured.into_iter().flatten() {
        let canonical = ALLOWED_HEADERS.iter().find(|(canonical, _)| canonical.eq_ignore_ascii_case(name));
        let Some((canonical, values)) = canonical else {
            let supported = ALLOWED_HEADERS.map(|(name, _)| name).join(", ");
            return invalid_config(format!(
                "http_server_config: headers: unsupported header {name:?}; supported headers are {supported}"
            ));
        };
        // An empty value leaves the header unset, as in Prometheus.
        if value.is_empty() {
            continue;
        }
        let is_allowed =
            values.is_empty() || values.iter().any(|allowed| allowed.eq_ignore_ascii_case(value));
        let (true, Ok(name), Ok(value)) =
            (is_allowed, HeaderName::from_bytes(canonical.as_bytes()), HeaderValue::from_str(value))
        else {
            let hint =
                if values.is_empty() { String::new() } else { format!("; use {}", values.join(" or ")) };
            return invalid_config(format!(
                "http_server_config: headers: invalid value for {canonical}: {value:?}{hint}"
            ));
        };
        headers.push((name, value));
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_rules(text: &str, files: &[(&str, &str)]) -> Result<WebRules, WebConfigError> {
        let files = files.iter().map(|(name, content)| (PathBuf::from(name), content.as_bytes().to_vec()));
        WebConfig::parse(text)?.build_rules(&files.collect())
    }

    #[test]
    fn reports_invalid_settings() {
        let self_signed = || {
            let pair = rcgen::generate_simple_self_signed(["tricord.test".to_owned()]).unwrap();
            (pair.cert.pem(), pair.signing_key.serialize_pem())
        };
        let (certificate, key) = self_signed();
        let (ca, other_key) = self_signed();
        let files = [("c", &*certificate), ("k", &*key), ("k2", &*other_key), ("ca", &*ca), ("no", "no")];
        let tls = |extra: &str| format!("tls_server_config: {{cert_file: c, key_file: k, {extra}}}");
        for text in [
            "",
            "tls_server_config:\n",
            "tls_server_config: {}",
            "basic_auth_users:",
            &tls("client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca"),
            &tls("client_auth_type: RequestClientCert"),
            &tls("cipher_suites: [TLS_RSA_WITH_AES_128_CBC_SHA, TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]"),
            &tls("curve_preferences: [CurveP521, CurveP256], min_version: TLS13"),
            "http_server_config: {http2: false, headers: {X-Frame-Options: deny, Strict-Transport-Security: max-age=1}}",
            "rate_limit: {interval: 1s, burst: 5}",
        ] {
            assert!(parse_rules(text, &files).is_ok(), "{text}: {:?}", parse_rules(text, &files));
        }
        for (text, expected) in [
            ("tls: {}", "unknown field"),
            ("tls_server_config: {cert_file: c}", "missing private key"),
            ("tls_server_config: {key_file: k}", "missing certificate"),
            ("tls_server_config: {cert_file: c, key_file: k2}", "does not match the certificate"),
            ("tls_server_config: {cert_file: no, key_file: k}", "no certificate"),
            ("tls_server_config: {cert_file: c, key_file: no}", "key"),
            ("tls_server_config: {cert_file: c, cert: x, key_file: k}", "mutually exclusive"),
            (&tls("client_ca_file: ca"), "does not request client certificates"),
            (&tls("client_auth_type: RequireAndVerifyClientCert"), "client_ca"),
            (&tls("client_auth_type: Maybe"), "Maybe"),
            (&tls("min_version: TLS10"), "TLS12"),
            (&tls("min_version: TLS13, max_version: TLS12"), "higher than"),
            (&tls("min_version: SSL"), "SSL"),
            (&tls("cipher_suites: [TLS_RSA_WITH_AES_128_CBC_SHA]"), "none of the listed values is supported"),
            (&tls("cipher_suites: [TLS_MINE]"), "TLS_MINE"),
            (&tls("curve_preferences: [P1]"), "P1"),
            ("http_server_config: {headers: {X-Frame-Options: perhaps}}", "sameorigin"),
            ("http_server_config: {headers: {X-Mine: a}}", "X-Mine"),
            ("basic_auth_users: {ann: secret}", "bcrypt"),
            ("basic_auth_users: 'ann: secret'", "expected a map"),
            ("basic_auth_users: {'ann:secret': x}", "ann"),
            ("rate_limit: {interval: soon, burst: 5}", "interval"),
            ("rate_limit: {interval: 1s}", "burst"),
        ] {
            let error = parse_rules(text, &files).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "unexpected error for {text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
    }
}

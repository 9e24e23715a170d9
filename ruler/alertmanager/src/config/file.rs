//! The `global` and `alerting` sections of a Prometheus configuration file. Unknown fields are rejected.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::tls::Version;
use serde::Deserialize;
use tricord_discovery::{DiscoverySources, DnsSdConfig, FileSdConfig, TargetGroup};
use tricord_model::HumanDuration;
use tricord_relabel::{LabelSet, RelabelRule};

use crate::alertmanager_set::AlertmanagerSet;
use crate::http::{HttpAuth, HttpSettings, InlineOrFile, Secret, TlsSettings};

/// The default timeout of a request to an Alertmanager.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfigFile {
    pub(super) global: GlobalConfig,
    pub(super) alerting: AlertingConfig,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct GlobalConfig {
    pub(super) external_labels: LabelSet,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertingConfig {
    pub(super) alert_relabel_configs: Vec<RelabelRule>,
    pub(super) alertmanagers: Vec<AlertmanagerConfig>,
}

/// An entry of `alertmanagers`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertmanagerConfig {
    scheme: Option<String>,
    path_prefix: String,
    timeout: Option<HumanDuration>,
    api_version: Option<String>,
    static_configs: Vec<TargetGroup>,
    file_sd_configs: Vec<FileSdConfig>,
    dns_sd_configs: Vec<DnsSdConfig>,
    relabel_configs: Vec<RelabelRule>,
    alert_relabel_configs: Vec<RelabelRule>,
    basic_auth: Option<BasicAuthConfig>,
    authorization: Option<AuthorizationConfig>,
    /// `bearer_token` and `bearer_token_file` are the legacy forms of `authorization`.
    bearer_token: Option<Secret>,
    bearer_token_file: Option<PathBuf>,
    tls_config: TlsConfig,
    follow_redirects: Option<bool>,
    /// Accepted and ignored. Requests always use HTTP/1.1, because they are too infrequent to benefit from
    /// HTTP/2.
    #[serde(rename = "enable_http2")]
    _enable_http2: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct BasicAuthConfig {
    username: Option<Secret>,
    username_file: Option<PathBuf>,
    password: Option<Secret>,
    password_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AuthorizationConfig {
    #[serde(rename = "type")]
    kind: Option<String>,
    credentials: Option<Secret>,
    credentials_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TlsConfig {
    ca: Option<Secret>,
    ca_file: Option<PathBuf>,
    cert: Option<Secret>,
    cert_file: Option<PathBuf>,
    key: Option<Secret>,
    key_file: Option<PathBuf>,
    insecure_skip_verify: bool,
    min_version: Option<String>,
    max_version: Option<String>,
}

impl AlertmanagerConfig {
    /// Validates the entry and resolves its paths against `dir`.
    pub(super) fn into_set(self, dir: &Path) -> Result<AlertmanagerSet, String> {
        if let Some(version) = self.api_version.filter(|version| version != "v2") {
            return Err(format!(
                "api_version {version:?} is not supported; use v2, which requires Alertmanager 0.16 or later"
            ));
        }
        let timeout = self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from);
        if timeout.is_zero() {
            return Err("timeout must be greater than 0".to_owned());
        }
        let basic = self.basic_auth.map(|basic| basic.into_auth(dir)).transpose()?;
        let authorization =
            self.authorization.map(|authorization| authorization.into_auth(dir)).transpose()?;
        let bearer = inline_or_file("bearer_token", self.bearer_token, self.bearer_token_file, dir)?;
        let bearer = bearer.map(|credentials| HttpAuth::Custom { kind: "Bearer".to_owned(), credentials });
        let mut auth_methods = [basic, authorization, bearer].into_iter().flatten();
        let auth = auth_methods.next();
        if auth_methods.next().is_some() {
            return Err("only one of basic_auth, authorization and bearer_token may be set".to_owned());
        }
        let sources = DiscoverySources::new(self.file_sd_configs, self.dns_sd_configs, dir)
            .map_err(|error| error.to_string())?;
        let scheme = self.scheme.unwrap_or_else(|| "http".to_owned());
        Ok(AlertmanagerSet {
            path_prefix: self.path_prefix,
            static_groups: self.static_configs,
            sources,
            relabel: self.relabel_configs,
            alert_relabel: self.alert_relabel_configs,
            http: Arc::new(HttpSettings {
                auth,
                tls: self.tls_config.into_settings(dir)?,
                timeout,
                follows_redirects: self.follow_redirects.unwrap_or(true),
                is_plaintext: scheme == "http",
            }),
            scheme,
        })
    }
}

/// Returns the value that is set inline or through a file, if any. Setting both is an error.
fn inline_or_file(
    name: &str,
    inline: Option<Secret>,
    file: Option<PathBuf>,
    dir: &Path,
) -> Result<Option<InlineOrFile>, String> {
    match (inline, file) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_file are mutually exclusive")),
        (inline, file) => Ok(inline
            .map(InlineOrFile::Inline)
            .or_else(|| file.map(|file| InlineOrFile::File(dir.join(file))))),
    }
}

impl BasicAuthConfig {
    fn into_auth(self, dir: &Path) -> Result<HttpAuth, String> {
        let empty = || InlineOrFile::Inline(Secret::default());
        Ok(HttpAuth::Basic {
            name: inline_or_file("username", self.username, self.username_file, dir)?.unwrap_or_else(empty),
            password: inline_or_file("password", self.password, self.password_file, dir)?
                .unwrap_or_else(empty),
        })
    }
}

impl AuthorizationConfig {
    fn into_auth(self, dir: &Path) -> Result<HttpAuth, String> {
        let kind = self.kind.unwrap_or_else(|| "Bearer".to_owned());
        if kind.eq_ignore_ascii_case("basic") {
            return Err("authorization: type Basic is not allowed; use basic_auth instead".to_owned());
        }
        let credentials = inline_or_file("credentials", self.credentials, self.credentials_file, dir)?;
        let credentials = credentials.ok_or("authorization requires credentials or credentials_file")?;
        Ok(HttpAuth::Custom { kind, credentials })
    }
}

impl TlsConfig {
    fn into_settings(self, dir: &Path) -> Result<TlsSettings, String> {
        let version = |name: &str, version: Option<String>| match version.as_deref() {
            None => Ok(None),
            Some("TLS12") => Ok(Some(Version::TLS_1_2)),
            Some("TLS13") => Ok(Some(Version::TLS_1_3)),
            Some(unsupported) => {
                Err(format!("tls_config: {name} {unsupported:?} is not supported; use TLS12 or TLS13"))
            }
        };
        let certificate = inline_or_file("cert", self.cert, self.cert_file, dir)?;
        let identity = match (certificate, inline_or_file("key", self.key, self.key_file, dir)?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some((certificate, key)),
            _ => return Err("tls_config: the client certificate and key must be set together".to_owned()),
        };
        Ok(TlsSettings {
            ca: inline_or_file("ca", self.ca, self.ca_file, dir)?,
            identity,
            insecure_skip_verify: self.insecure_skip_verify,
            min_version: version("min_version", self.min_version)?,
            max_version: version("max_version", self.max_version)?,
        })
    }
}

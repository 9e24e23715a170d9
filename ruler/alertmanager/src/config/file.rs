//! The `global` and `alerting` sections of a Prometheus configuration file. Unknown fields are rejected.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::tls::Version;
use serde::Deserialize;
use tricord_discovery::{DnsSdConfig, FileSdConfig, Sources, TargetGroup};
use tricord_model::HumanDuration;
use tricord_relabel::{LabelSet, Relabel};

use crate::alertmanager_set::AlertmanagerSet;
use crate::http::{Http, Login, Secret, Text, Tls};

/// The default timeout of a request to an Alertmanager.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct File {
    pub(super) global: Global,
    pub(super) alerting: AlertingConfig,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Global {
    pub(super) external_labels: LabelSet,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct AlertingConfig {
    pub(super) alert_relabel_configs: Vec<Relabel>,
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
    relabel_configs: Vec<Relabel>,
    alert_relabel_configs: Vec<Relabel>,
    basic_auth: Option<BasicAuth>,
    authorization: Option<Authorization>,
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
struct BasicAuth {
    username: Option<Secret>,
    username_file: Option<PathBuf>,
    password: Option<Secret>,
    password_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Authorization {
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
            return Err(format!("api_version {version:?} is not supported: Alertmanager has v2 since 0.16"));
        }
        let timeout = self.timeout.map_or(TIMEOUT, Duration::from);
        if timeout.is_zero() {
            return Err("timeout is 0: nothing could be sent".to_owned());
        }
        let basic = self.basic_auth.map(|basic| basic.login(dir)).transpose()?;
        let other = self.authorization.map(|other| other.login(dir)).transpose()?;
        let bearer = one("bearer_token", self.bearer_token, self.bearer_token_file, dir)?;
        let bearer = bearer.map(|credentials| Login::Other { kind: "Bearer".to_owned(), credentials });
        let mut logins = [basic, other, bearer].into_iter().flatten();
        let login = logins.next();
        if logins.next().is_some() {
            return Err("only one of basic_auth, authorization and bearer_token can be sent".to_owned());
        }
        let sources = Sources::new(self.file_sd_configs, self.dns_sd_configs, dir)
            .map_err(|error| error.to_string())?;
        let scheme = self.scheme.unwrap_or_else(|| "http".to_owned());
        Ok(AlertmanagerSet {
            path_prefix: self.path_prefix,
            groups: self.static_configs,
            sources,
            relabel: self.relabel_configs,
            alert_relabel: self.alert_relabel_configs,
            http: Arc::new(Http {
                login,
                tls: self.tls_config.read(dir)?,
                timeout,
                follows_redirects: self.follow_redirects.unwrap_or(true),
                is_plain: scheme == "http",
            }),
            scheme,
        })
    }
}

/// Returns the value that is set inline or through a file, if any. Setting both is an error.
fn one(name: &str, here: Option<Secret>, file: Option<PathBuf>, dir: &Path) -> Result<Option<Text>, String> {
    match (here, file) {
        (Some(_), Some(_)) => Err(format!("{name} and {name}_file exclude each other")),
        (here, file) => Ok(here.map(Text::Here).or_else(|| file.map(|file| Text::In(dir.join(file))))),
    }
}

impl BasicAuth {
    fn login(self, dir: &Path) -> Result<Login, String> {
        let none = || Text::Here(Secret::default());
        Ok(Login::Basic {
            name: one("username", self.username, self.username_file, dir)?.unwrap_or_else(none),
            password: one("password", self.password, self.password_file, dir)?.unwrap_or_else(none),
        })
    }
}

impl Authorization {
    fn login(self, dir: &Path) -> Result<Login, String> {
        let kind = self.kind.unwrap_or_else(|| "Bearer".to_owned());
        if kind.eq_ignore_ascii_case("basic") {
            return Err("authorization: for type Basic there is basic_auth".to_owned());
        }
        let credentials = one("credentials", self.credentials, self.credentials_file, dir)?;
        let credentials = credentials.ok_or("authorization needs credentials or credentials_file")?;
        Ok(Login::Other { kind, credentials })
    }
}

impl TlsConfig {
    fn read(self, dir: &Path) -> Result<Tls, String> {
        let version = |name: &str, version: Option<String>| match version.as_deref() {
            None => Ok(None),
            Some("TLS12") => Ok(Some(Version::TLS_1_2)),
            Some("TLS13") => Ok(Some(Version::TLS_1_3)),
            Some(other) => {
                Err(format!("tls_config: {name} {other:?} is not supported: there are TLS12 and TLS13"))
            }
        };
        let certificate = one("cert", self.cert, self.cert_file, dir)?;
        let own = match (certificate, one("key", self.key, self.key_file, dir)?) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some((certificate, key)),
            _ => return Err("tls_config: a certificate needs its key, and a key its certificate".to_owned()),
        };
        Ok(Tls {
            authority: one("ca", self.ca, self.ca_file, dir)?,
            own,
            trusts_anybody: self.insecure_skip_verify,
            least: version("min_version", self.min_version)?,
            most: version("max_version", self.max_version)?,
        })
    }
}

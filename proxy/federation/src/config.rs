//! The `--federation` file: its format, its validation, and the members that it creates.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use reqwest::Url;
use serde::Deserialize;
use tricord_engine::ClusterName;
use tricord_engine::federation::{Federation, MAX_MEMBERS, Member, MemberClient, MemberKind};
use tricord_http_client::{HttpClient, Secret, redact_value, with_http_client_fields};
use tricord_model::{HumanDuration, Tenant};
use tricord_runtime::Metrics;

use crate::CLUSTERS_HEADER;
use crate::client::{RemoteMember, RemoteSettings};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of addresses of one member.
const MAX_URLS: usize = 16;

/// An invalid federation file. The message contains no credentials.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FederationFile {
    members: Vec<MemberEntry>,
}

with_http_client_fields! {
    #[derive(Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct MemberEntry {
        name: String,
        kind: MemberKind,
        local: bool,
        urls: Vec<Secret>,
        tenants: BTreeMap<String, String>,
        timeout: Option<HumanDuration>,
        pushdown: Option<bool>,
        query_end_cutoff: Option<HumanDuration>,
    }
}

#[derive(Debug)]
struct MemberConfig {
    name: ClusterName,
    kind: MemberKind,
    tenants: BTreeMap<Tenant, String>,
    /// `None` for the local cluster.
    remote: Option<RemoteSettings>,
}

/// The validated members of a federation.
#[derive(Debug)]
pub struct FederationConfig {
    members: Vec<MemberConfig>,
}

impl FederationConfig {
    /// Parses a federation file, and checks that the credentials and certificates that it names can be read.
    /// Paths are relative to `dir`. Uses blocking I/O.
    ///
    /// # Errors
    /// Names the member and the setting that is invalid.
    pub fn parse(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        let file: FederationFile =
            tricord_yaml::from_str(text).map_err(|error| ConfigError(redact_value(&error.to_string())))?;
        if file.members.len() > MAX_MEMBERS {
            return Err(ConfigError(format!("a federation can have at most {MAX_MEMBERS} members")));
        }
        let mut members: Vec<MemberConfig> = Vec::new();
        for (index, entry) in file.members.into_iter().enumerate() {
            let name = ClusterName::new(&entry.name)
                .map_err(|reason| ConfigError(format!("member {}: {reason}", index + 1)))?;
            let invalid = |reason: &str| ConfigError(format!("member {name}: {reason}"));
            if members.iter().any(|member| member.name == name) {
                return Err(invalid("another member has the same name"));
            }
            if entry.local && members.iter().any(|member| member.remote.is_none()) {
                return Err(invalid("only one member can be local"));
            }
            members.push(entry.validate(name, dir).map_err(|reason| invalid(&reason))?);
        }
        Ok(Self { members })
    }

    /// Creates the members and starts their health checks, which end when the result is dropped. Must be
    /// called within the async runtime.
    #[must_use]
    pub fn connect(self, metrics: &Metrics) -> Federation {
        let connect_member = |MemberConfig { name, kind, tenants, remote }: MemberConfig| {
            let probe_tenant = tenants.values().next().cloned().unwrap_or_default();
            let client = remote.map(|settings| -> Box<dyn MemberClient> {
                Box::new(RemoteMember::start(name, kind, settings, &probe_tenant, metrics))
            });
            Member { name, kind, tenants, client }
        };
        Federation { members: self.members.into_iter().map(connect_member).collect() }
    }
}

impl MemberEntry {
    fn validate(mut self, name: ClusterName, dir: &Path) -> Result<MemberConfig, String> {
        let (http, kind) = (self.take_http_config(), self.kind);
        let tenants = validate_tenants(&self.tenants)?;
        if kind == MemberKind::Tricord && self.pushdown.is_some() {
            return Err("pushdown applies only to the kinds prometheus, loki and tempo".to_owned());
        }
        if kind != MemberKind::Tempo && self.query_end_cutoff.is_some() {
            return Err("query_end_cutoff applies only to the kind tempo".to_owned());
        }
        if self.local {
            if kind != MemberKind::Tricord
                || !self.urls.is_empty()
                || self.timeout.is_some()
                || !http.is_default()
            {
                return Err("a local member accepts only name and tenants".to_owned());
            }
            if tenants.iter().any(|(tenant, mapped)| tenant.as_str() != mapped.as_str()) {
                return Err("a local member must map each tenant to itself".to_owned());
            }
            return Ok(MemberConfig { name, kind, tenants, remote: None });
        }
        if self.urls.is_empty() || self.urls.len() > MAX_URLS {
            return Err(format!("set 1 to {MAX_URLS} urls, or local: true for this cluster"));
        }
        let urls = self.urls.iter().map(|url| parse_url(&url.0)).collect::<Result<Vec<_>, _>>()?;
        let timeout = self.timeout.map_or(DEFAULT_TIMEOUT, Duration::from);
        if timeout.is_zero() {
            return Err("timeout must not be 0; use a duration such as 30s".to_owned());
        }
        for reserved in [Tenant::HEADER, CLUSTERS_HEADER] {
            if http.http_headers.keys().any(|header| header.eq_ignore_ascii_case(reserved)) {
                return Err(format!("http_headers must not set {reserved}, which Tricord sets itself"));
            }
        }
        let http = HttpClient::new(http.into_settings(dir)?);
        http.check_files(urls.iter().any(|url| url.scheme() == "https"))?;
        let pushdown = self.pushdown.unwrap_or(true);
        let query_end_cutoff = self.query_end_cutoff;
        let remote = RemoteSettings { urls, http, timeout, pushdown, query_end_cutoff };
        Ok(MemberConfig { name, kind, tenants, remote: Some(remote) })
    }
}

fn validate_tenants(mapping: &BTreeMap<String, String>) -> Result<BTreeMap<Tenant, String>, String> {
    if mapping.is_empty() {
        return Err(
            "tenants is required; map local tenants to the member's, as in {default: default}".to_owned()
        );
    }
    let parse = |name: &str| Tenant::new(name).map_err(|error| format!("tenants: {error}"));
    let mut tenants = BTreeMap::new();
    for (local, remote) in mapping {
        tenants.insert(parse(local)?, parse(remote)?.to_string());
    }
    Ok(tenants)
}

/// Parses a base URL. The error does not quote it, because it may contain a password.
fn parse_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    let url =
        url.ok_or("urls must have the form http://HOST:PORT or https://HOST:PORT, with an optional path")?;
    if !url.username().is_empty() || url.password().is_some() {
        return Err("urls must not contain credentials; use basic_auth".to_owned());
    }
    if url.query().is_some() || url.fragment().is_some() {
        return Err("urls must not contain a query string or a fragment".to_owned());
    }
    Ok(url)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TENANTS: &str = "tenants: {default: default}";

    fn parse(members: &str) -> Result<FederationConfig, ConfigError> {
        FederationConfig::parse(
            &format!("members: [{}]", members.replace("TENANTS", TENANTS)),
            Path::new("."),
        )
    }

    #[test]
    fn applies_defaults() {
        let config =
            parse("{name: hq, local: true, TENANTS}, {name: eu, urls: ['http://eu:1'], tenants: {a: b}}");
        let members = config.unwrap().members;
        assert!(members[0].remote.is_none());
        assert_eq!(members[1].kind, MemberKind::Tricord);
        assert_eq!(members[1].tenants[&Tenant::new("a").unwrap()], "b");
        assert_eq!(members[1].remote.as_ref().unwrap().timeout, DEFAULT_TIMEOUT);
    }

    #[test]
    fn rejects_invalid_members_without_quoting_secrets() {
        let remote = |fields: &str| format!("{{name: eu, urls: ['http://eu:1'], TENANTS, {fields}}}");
        for (members, expected) in [
            ("{name: 'e,u', local: true, TENANTS}".to_owned(), "member 1: invalid name"),
            ("{name: __local__, local: true, TENANTS}".to_owned(), "invalid name"),
            (
                "{name: a, local: true, TENANTS}, {name: b, local: true, TENANTS}".to_owned(),
                "only one member",
            ),
            (format!("{0}, {0}", remote("timeout: 1s")), "same name"),
            ("{name: a, local: true}".to_owned(), "tenants is required"),
            ("{name: a, local: true, tenants: {a: b}}".to_owned(), "to itself"),
            ("{name: a, urls: ['http://a'], tenants: {a: 'b|c'}}".to_owned(), "is not valid"),
            ("{name: a, urls: ['http://a'], tenants: {a: b/archive}}".to_owned(), "is not valid"),
            ("{name: a, TENANTS}".to_owned(), "urls"),
            ("{name: a, urls: ['a:7300'], TENANTS}".to_owned(), "http://HOST:PORT"),
            ("{name: a, urls: ['http://u:hunter2@a'], TENANTS}".to_owned(), "basic_auth"),
            (remote("local: true"), "only name and tenants"),
            (remote("kind: thanos"), "thanos"),
            (remote("until: 5"), "until"),
            (remote("timeout: 0s"), "must not be 0"),
            (remote("pushdown: false"), "pushdown applies only"),
            (remote("kind: loki, query_end_cutoff: 0s"), "query_end_cutoff applies only"),
            (remote("basic_auth: hunter2"), "expected"),
            (remote("bearer_token_file: no-such-file"), "no-such-file"),
            (remote("http_headers: {X-Scope-OrgID: {values: [a]}}"), "must not set"),
        ] {
            let error = parse(&members).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{members}: {error}");
        }
    }
}

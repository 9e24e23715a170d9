//! What those may do who have said who they are: which tenants are theirs, and whether they read, write or manage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method};
use serde::Deserialize;
use tricord_model::{Right, Tenant};

use super::config::{WebConfigError, malformed, wrong};
use super::known::{Known, Tokens};
use super::oidc::{Oidc, OidcConfig};

/// Stands for all tenants.
const ALL: &str = "*";

/// Who may do what, as its file says it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AccessConfig {
    /// By the names that the web configuration has.
    users: BTreeMap<String, Allowed>,
    tokens: BTreeMap<String, Token>,
    oidc: Option<OidcConfig>,
}

/// What somebody may do.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Allowed {
    tenants: BTreeSet<String>,
    rights: BTreeSet<Right>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Token {
    /// Of each text that counts as this token: several, so that senders can change one after another.
    sha256: Vec<String>,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Right>,
}

/// Who may do what.
#[derive(Debug, Default)]
pub struct Access {
    users: BTreeMap<String, Arc<Known>>,
    tokens: Tokens,
    oidc: Option<Oidc>,
}

/// What a request needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needed {
    Of(Right),
    /// It concerns whoever has come in.
    Any,
    /// It tells something of all tenants.
    Cluster,
}

impl Access {
    /// Reads a file.
    ///
    /// # Errors
    /// [`WebConfigError`] where it has another form, or names what cannot be.
    pub fn read(text: &str) -> Result<Self, WebConfigError> {
        let config: Option<AccessConfig> = tricord_yaml::from_str(text).map_err(|error| malformed(&error))?;
        let AccessConfig { users, tokens, oidc } = config.unwrap_or_default();
        let user = |(name, allowed): (String, Allowed)| {
            let known = Known::new(&name, String::new(), allowed);
            (name, Arc::new(known))
        };
        let mut access = Self { users: users.into_iter().map(user).collect(), ..Self::default() };
        for (name, Token { sha256, tenants, rights }) in tokens {
            let allowed = Allowed { tenants, rights };
            for hash in &sha256 {
                if !access.tokens.add(&name, hash, &allowed) {
                    return wrong(format!(
                        "tokens: {name}: each sha256 has 64 digits, and stands once: make one with `printf %s TOKEN | sha256sum`"
                    ));
                }
            }
        }
        access.oidc = oidc.map(Oidc::new).transpose()?;
        let all = access.users.values().map(|known| &known.allowed).chain(access.tokens.allowed());
        let all = all.chain(access.oidc.iter().flat_map(Oidc::allowed));
        for tenant in all.flat_map(|allowed| &allowed.tenants).filter(|tenant| *tenant != ALL) {
            Tenant::new(tenant).map_err(|error| WebConfigError(format!("tenants: {tenant:?}: {error}")))?;
        }
        Ok(access)
    }

    /// The users that the file names.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.keys().cloned().collect()
    }

    /// Who has a token.
    pub(super) fn token(&self, token: &str) -> Option<&Arc<Known>> {
        self.tokens.get(token)
    }

    /// Who has a name.
    pub(super) fn user(&self, name: &str) -> Option<&Arc<Known>> {
        self.users.get(name)
    }

    /// Who gives out tokens that say themselves whose they are.
    pub(super) fn oidc(&self) -> Option<&Oidc> {
        self.oidc.as_ref()
    }

    /// Takes over when each was last here, and the keys that are known.
    pub(super) fn after(&mut self, former: &Self) {
        for (name, known) in &self.users {
            former.users.get(name).into_iter().for_each(|former| known.after(former));
        }
        self.tokens.after(&former.tokens);
        if let (Some(oidc), Some(former)) = (&mut self.oidc, &former.oidc) {
            oidc.after(former);
        }
    }

    /// Everybody whom the file names.
    pub(super) fn known(&self) -> impl Iterator<Item = &Arc<Known>> {
        self.users.values().chain(self.tokens.known())
    }
}

impl Allowed {
    pub(super) fn new(tenants: BTreeSet<String>, rights: BTreeSet<Right>) -> Self {
        Self { tenants, rights }
    }

    fn has(&self, tenant: &str) -> bool {
        self.tenants.contains(ALL) || self.tenants.contains(tenant)
    }

    /// Lets a request go on for a tenant that its sender may use; who has a single one need not name it. Several at once can
    /// only be read.
    pub(super) fn admit(&self, request: &mut Request) -> Result<(), String> {
        let needed = needed(request.method(), request.uri().path());
        match needed {
            Needed::Of(right) if !self.rights.contains(&right) => {
                return Err(format!("this needs the right to {}", format!("{right:?}").to_lowercase()));
            }
            Needed::Cluster if !(self.rights.contains(&Right::Admin) && self.tenants.contains(ALL)) => {
                return Err("this tells of all tenants, and needs the right to admin for '*'".to_owned());
            }
            _ => {}
        }
        match (named(request.headers())?, self.tenants.first()) {
            (Some(tenant), _) if self.has(&tenant) => Ok(()),
            (Some(all), _)
                if needed == Needed::Of(Right::Read) && all.split('|').all(|one| self.has(one)) =>
            {
                Ok(())
            }
            (Some(tenant), _) => Err(format!("tenant {tenant:?} is none of yours")),
            (None, Some(only)) if self.tenants.len() == 1 && only != ALL => {
                let only =
                    HeaderValue::from_str(only).map_err(|_| "your tenant has no readable name".to_owned())?;
                request.headers_mut().insert(Tenant::HEADER, only);
                Ok(())
            }
            (None, _) if self.has(Tenant::DEFAULT) => Ok(()),
            (None, _) => Err("say by the header X-Scope-OrgID which of your tenants is meant".to_owned()),
        }
    }
}

/// The tenant that a request names.
fn named(headers: &HeaderMap) -> Result<Option<String>, String> {
    let mut all = headers.get_all(Tenant::HEADER).iter();
    match (all.next(), all.next()) {
        (None, _) => Ok(None),
        (Some(name), None) => name
            .to_str()
            .map(|name| Some(name.to_owned()))
            .map_err(|_| "X-Scope-OrgID is not plain text".to_owned()),
        _ => Err("X-Scope-OrgID is given twice".to_owned()),
    }
}

/// What a request needs. Whatever is neither sent nor managed is asked for.
fn needed(method: &Method, path: &str) -> Needed {
    let mut parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    if parts.first() == Some(&"prometheus") {
        parts.remove(0);
    }
    let is_read = matches!(*method, Method::GET | Method::HEAD);
    match parts[..] {
        ["metrics"] | ["ui", ..] | ["api", "v1", "status", "cluster"] => Needed::Cluster,
        ["api", "v1", "admin", "tsdb", "delete_series"] | ["api", "v1", "traces", "pin"] => {
            Needed::Of(Right::Admin)
        }
        // The others concern all that there is.
        ["api", "v1", "admin", ..] => Needed::Cluster,
        // Senders ask for these.
        ["ready"] | ["loki", "ready"] | ["sampling"] => Needed::Any,
        [.., "delete"] if !is_read => Needed::Of(Right::Admin),
        // Groups of rules, for the clients of Mimir's ruler and of Loki's.
        ["config", "v1", "rules", ..] | ["loki", "api", "v1", "rules", ..] | ["api", "prom", "rules", ..]
            if !is_read =>
        {
            Needed::Of(Right::Admin)
        }
        ["api", "v1", "write"] | ["v1", "metrics" | "traces" | "logs"] => Needed::Of(Right::Write),
        ["api", "v1", "import" | "otlp", ..]
        | ["api", "v2", "spans"]
        | ["otlp" | "elasticsearch" | "journald", ..] => Needed::Of(Right::Write),
        ["loki", "api", "v1", "push"] | [.., "Export" | "WriteSpan" | "WriteSpanStream"] => {
            Needed::Of(Right::Write)
        }
        _ => Needed::Of(Right::Read),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn each_request_needs_one_right() {
        let read = Needed::Of(Right::Read);
        let (write, admin) = (Needed::Of(Right::Write), Needed::Of(Right::Admin));
        for (method, path, expected) in [
            ("GET", "/api/v1/query", read),
            ("POST", "/prometheus/api/v1/query_range", read),
            ("POST", "/api/v1/read", read),
            ("GET", "/jaeger/api/traces", read),
            ("GET", "/loki/api/v1/delete", read),
            ("POST", "/tempopb.StreamingQuerier/Search", read),
            ("POST", "/api/v1/write", write),
            ("POST", "//api//v1/write/", write),
            ("POST", "/api/v1/import/prometheus", write),
            ("POST", "/api/v1/otlp/v1/logs", write),
            ("POST", "/v1/traces", write),
            ("POST", "/loki/api/v1/push", write),
            ("POST", "/elasticsearch/_bulk", write),
            ("POST", "/journald/upload", write),
            ("POST", "/api/v2/spans", write),
            ("POST", "/opentelemetry.proto.collector.trace.v1.TraceService/Export", write),
            ("POST", "/api/v1/admin/tsdb/delete_series", admin),
            ("PUT", "/prometheus/api/v1/admin/tsdb/delete_series", admin),
            ("POST", "/loki/api/v1/delete", admin),
            ("POST", "/api/v1/traces/pin", admin),
            ("POST", "/prometheus/config/v1/rules/shop", admin),
            ("DELETE", "/loki/api/v1/rules/shop/group", admin),
            ("GET", "/api/prom/rules", read),
            ("GET", "/metrics", Needed::Cluster),
            ("GET", "/ui/cluster", Needed::Cluster),
            ("GET", "/api/v1/status/cluster", Needed::Cluster),
            ("POST", "/api/v1/admin/flush", Needed::Cluster),
            ("POST", "/api/v1/admin/tsdb/clean_tombstones", Needed::Cluster),
            ("GET", "/sampling", Needed::Any),
            ("GET", "/ready", Needed::Any),
        ] {
            assert_eq!(needed(&method.parse().unwrap(), path), expected, "{method} {path}");
        }
    }

    #[test]
    fn tenants_are_those_that_somebody_has() {
        let access = Access::read(
            "users:\n  one: {tenants: [shop], rights: [read]}\n  two: {tenants: [shop, pay], rights: [read, write]}\n  \
             all: {tenants: ['*'], rights: [read, admin]}",
        )
        .unwrap();
        // Who asks for which tenant, and which one it becomes.
        let admit = |user: &str, path: &str, tenants: &[&str]| {
            let mut request = Request::get(path);
            for tenant in tenants {
                request = request.header("X-Scope-OrgID", *tenant);
            }
            let mut request = request.body(Body::empty()).unwrap();
            access.user(user).unwrap().allowed.admit(&mut request)?;
            let tenant =
                request.headers().get(Tenant::HEADER).map(|tenant| tenant.to_str().unwrap().to_owned());
            Ok::<_, String>(tenant.unwrap_or_default())
        };
        let query = "/api/v1/query";
        assert_eq!(admit("one", query, &[]), Ok("shop".to_owned()));
        assert_eq!(admit("one", query, &["shop"]), Ok("shop".to_owned()));
        assert_eq!(admit("two", query, &["pay"]), Ok("pay".to_owned()));
        assert_eq!(admit("all", query, &["other"]), Ok("other".to_owned()));
        assert_eq!(admit("two", query, &["pay|shop"]), Ok("pay|shop".to_owned()));
        assert_eq!(admit("all", "/metrics", &[]), Ok(String::new()));
        for (user, path, tenants) in [
            ("one", query, &["pay"][..]),
            ("one", query, &["shop", "pay"]),
            ("one", query, &["shop|pay"]),
            ("one", query, &["*"]),
            ("one", query, &[""]),
            ("one", "/v1/traces", &["shop"]),
            ("one", "/metrics", &[]),
            ("two", query, &[]),
            ("two", "/ui/cluster", &["shop"]),
            ("two", query, &["pay|shop|other"]),
            ("two", "/v1/traces", &["pay|shop"]),
            ("all", "/v1/traces", &["shop"]),
        ] {
            assert!(admit(user, path, tenants).is_err(), "{user} {path} {tenants:?}");
        }
    }

    #[test]
    fn tokens_are_known_by_their_hashes() {
        let hash = hex::encode(Sha256::digest("abc"));
        let access =
            Access::read(&format!("tokens: {{ci: {{sha256: [{hash}], tenants: [shop], rights: [write]}}}}"));
        let access = access.unwrap();
        assert_eq!(["abc", "abd"].map(|token| access.token(token).is_some()), [true, false]);
        for (text, why) in [
            ("tokens: {ci: {sha256: [abc], tenants: [shop], rights: [write]}}", "sha256sum"),
            ("users: {ann: {tenants: ['a b'], rights: [read]}}", "a b"),
            ("users: {ann: {tenants: [a], rights: [all]}}", "all"),
            ("users: {ann: {tenants: [a]}}", "rights"),
        ] {
            let error = Access::read(text).unwrap_err().to_string();
            assert!(error.contains(why), "{text} says {error}");
        }
    }
}

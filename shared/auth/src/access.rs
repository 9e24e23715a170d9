//! The access file, which defines the tenants and permissions of users, tokens and OIDC grants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use tricord_model::{Right, Tenant};

use crate::credentials::{Principal, Tokens};
use crate::error::{WebConfigError, malformed, wrong};
use crate::oidc::{Oidc, OidcConfig};
use crate::permissions::{ALL, Permissions};

/// The contents of the access file.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AccessConfig {
    /// Permissions by user name. The web configuration defines the users.
    users: BTreeMap<String, Permissions>,
    tokens: BTreeMap<String, Token>,
    oidc: Option<OidcConfig>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Token {
    /// SHA-256 hashes of the token's secrets. Several can be valid, so that clients can rotate one at a time.
    sha256: Vec<String>,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Right>,
}

/// A validated access file.
#[derive(Debug, Default)]
pub struct Access {
    users: BTreeMap<String, Arc<Principal>>,
    tokens: Tokens,
    oidc: Option<Oidc>,
}

impl Access {
    /// Parses an access file.
    ///
    /// # Errors
    /// [`WebConfigError`] if the file is malformed or contains an invalid value.
    pub fn read(text: &str) -> Result<Self, WebConfigError> {
        let config: Option<AccessConfig> = tricord_yaml::from_str(text).map_err(|error| malformed(&error))?;
        let AccessConfig { users, tokens, oidc } = config.unwrap_or_default();
        let user = |(name, allowed): (String, Permissions)| {
            let known = Principal::new(&name, String::new(), allowed);
            (name, Arc::new(known))
        };
        let mut access = Self { users: users.into_iter().map(user).collect(), ..Self::default() };
        for (name, Token { sha256, tenants, rights }) in tokens {
            let allowed = Permissions::new(tenants, rights);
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

    /// Returns the names of the users in the file.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.keys().cloned().collect()
    }

    /// Returns the principal that a bearer token identifies.
    pub(crate) fn token(&self, token: &str) -> Option<&Arc<Principal>> {
        self.tokens.get(token)
    }

    pub(crate) fn user(&self, name: &str) -> Option<&Arc<Principal>> {
        self.users.get(name)
    }

    pub(crate) fn oidc(&self) -> Option<&Oidc> {
        self.oidc.as_ref()
    }

    /// Carries over the last-use times and the cached OIDC keys from the previous access file.
    pub(crate) fn after(&mut self, former: &Self) {
        for (name, known) in &self.users {
            former.users.get(name).into_iter().for_each(|former| known.after(former));
        }
        self.tokens.after(&former.tokens);
        if let (Some(oidc), Some(former)) = (&mut self.oidc, &former.oidc) {
            oidc.after(former);
        }
    }

    /// Returns the principals of all users and tokens in the file.
    pub(crate) fn known(&self) -> impl Iterator<Item = &Arc<Principal>> {
        self.users.values().chain(self.tokens.known())
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::extract::Request;
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn tenants_are_those_that_somebody_has() {
        let access = Access::read(
            "users:\n  one: {tenants: [shop], rights: [read]}\n  two: {tenants: [shop, pay], rights: [read, write]}\n  \
             all: {tenants: ['*'], rights: [read, admin]}",
        )
        .unwrap();
        // Authorizes a user's request for `tenants` and returns the resulting tenant.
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

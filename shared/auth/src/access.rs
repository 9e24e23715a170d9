//! The access file: the tenants and rights of users, tokens and OIDC grants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use tricord_model::{Right, Tenant};

use crate::credentials::{Principal, Tokens};
use crate::error::{WebConfigError, malformed, wrong};
use crate::oidc::{Oidc, OidcConfig};
use crate::permissions::{ALL, Permissions};

/// Who may do what, as its file says it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AccessConfig {
    /// By the names that the web configuration has.
    users: BTreeMap<String, Permissions>,
    tokens: BTreeMap<String, Token>,
    oidc: Option<OidcConfig>,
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
    users: BTreeMap<String, Arc<Principal>>,
    tokens: Tokens,
    oidc: Option<Oidc>,
}

impl Access {
    /// Reads a file.
    ///
    /// # Errors
    /// [`WebConfigError`] where it has another form, or names what cannot be.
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

    /// The users that the file names.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.keys().cloned().collect()
    }

    /// Who has a token.
    pub(crate) fn token(&self, token: &str) -> Option<&Arc<Principal>> {
        self.tokens.get(token)
    }

    /// Who has a name.
    pub(crate) fn user(&self, name: &str) -> Option<&Arc<Principal>> {
        self.users.get(name)
    }

    /// Who gives out tokens that say themselves whose they are.
    pub(crate) fn oidc(&self) -> Option<&Oidc> {
        self.oidc.as_ref()
    }

    /// Takes over when each was last here, and the keys that are known.
    pub(crate) fn after(&mut self, former: &Self) {
        for (name, known) in &self.users {
            former.users.get(name).into_iter().for_each(|former| known.after(former));
        }
        self.tokens.after(&former.tokens);
        if let (Some(oidc), Some(former)) = (&mut self.oidc, &former.oidc) {
            oidc.after(former);
        }
    }

    /// Everybody whom the file names.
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

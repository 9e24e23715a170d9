//! The access file, which defines the tenants and permissions of users, tokens and OIDC grants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use tricord_model::{Permission, Tenant, TokenCredential};

use crate::browser_token::OriginSet;
use crate::credentials::{Principal, TokenGrant, TokenTable};
use crate::error::{WebConfigError, invalid_config, redact_yaml_error};
use crate::oidc::{OidcConfig, OidcValidator};
use crate::permissions::{ALL_TENANTS, Permissions};

/// The hex digits of a token's hash that are compared between processes. They miss one in 65,536 replaced tokens, and
/// are too few to confirm a guess.
const COMPARED_HASH_DIGITS: usize = 4;

/// The contents of the access file. Its `Debug` output omits the OIDC client secret.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct AccessConfig {
    /// Permissions by user name. The web configuration defines the users.
    users: BTreeMap<String, Permissions>,
    tokens: BTreeMap<String, TokenConfig>,
    browser_tokens: BTreeMap<String, BrowserTokenConfig>,
    oidc: Option<OidcConfig>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenConfig {
    /// SHA-256 hashes of the token's secrets. Several secrets can be valid at once, so that clients can
    /// switch to a new secret gradually.
    sha256: Vec<String>,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Permission>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BrowserTokenConfig {
    sha256: Vec<String>,
    tenant: String,
    origins: BTreeSet<String>,
}

/// A validated access file.
#[derive(Debug, Default)]
pub struct AccessPolicy {
    users: BTreeMap<String, Arc<Principal>>,
    tokens: TokenTable,
    oidc: Option<OidcValidator>,
}

impl AccessPolicy {
    /// Describes an access file for comparison with that of another process. The description has no comments, no
    /// client secret, and only the start of each token's hash. Returns `None` if the file is malformed.
    #[must_use]
    pub fn describe_without_secrets(text: &str) -> Option<String> {
        let config: Option<AccessConfig> = tricord_yaml::from_str(text).ok()?;
        let mut config = config.unwrap_or_default();

        let tokens = config.tokens.values_mut().flat_map(|token| &mut token.sha256);
        let browser_tokens = config.browser_tokens.values_mut().flat_map(|token| &mut token.sha256);
        for hash in tokens.chain(browser_tokens) {
            *hash = hash.to_lowercase().chars().take(COMPARED_HASH_DIGITS).collect();
        }
        Some(format!("{config:?}"))
    }

    /// Parses an access file.
    ///
    /// # Errors
    /// [`WebConfigError`] if the file is malformed or contains an invalid value.
    pub fn parse(text: &str) -> Result<Self, WebConfigError> {
        let config: Option<AccessConfig> =
            tricord_yaml::from_str(text).map_err(|error| redact_yaml_error(&error))?;
        let AccessConfig { users, tokens, browser_tokens, oidc } = config.unwrap_or_default();
        let user = |(name, permissions): (String, Permissions)| {
            let principal = Principal::new(&name, String::new(), permissions);
            (name, Arc::new(principal))
        };
        let mut access = Self { users: users.into_iter().map(user).collect(), ..Self::default() };
        for (name, TokenConfig { sha256, tenants, rights }) in tokens {
            access.add_token("tokens", &name, &sha256, &TokenGrant::new(tenants, rights))?;
        }
        for (name, BrowserTokenConfig { sha256, tenant, origins }) in browser_tokens {
            let tenants = BTreeSet::from([tenant]);
            TokenCredential::validate_browser_token(&tenants, &origins)
                .map_err(|error| WebConfigError(format!("browser_tokens: {name}: {error}")))?;
            access.add_token(
                "browser_tokens",
                &name,
                &sha256,
                &TokenGrant::for_browsers(tenants, origins),
            )?;
        }
        access.oidc = oidc.map(OidcValidator::new).transpose()?;
        let all_permissions =
            access.users.values().map(|principal| &principal.permissions).chain(access.tokens.permissions());
        let all_permissions = all_permissions.chain(access.oidc.iter().flat_map(OidcValidator::permissions));
        for tenant in all_permissions
            .flat_map(|permissions| &permissions.tenants)
            .filter(|tenant| *tenant != ALL_TENANTS)
        {
            Tenant::new(tenant).map_err(|error| WebConfigError(format!("tenants: {tenant:?}: {error}")))?;
        }
        Ok(access)
    }

    fn add_token(
        &mut self,
        section: &str,
        name: &str,
        hashes: &[String],
        grant: &TokenGrant,
    ) -> Result<(), WebConfigError> {
        if hashes.iter().all(|hash| self.tokens.add(name, hash, grant)) {
            return Ok(());
        }
        invalid_config(format!(
            "{section}: {name}: each sha256 must be 64 hex digits and appear only once in the file; generate \
             one with `printf %s TOKEN | sha256sum`"
        ))
    }

    /// Returns the names of the users in the file.
    #[must_use]
    pub fn user_names(&self) -> BTreeSet<String> {
        self.users.keys().cloned().collect()
    }

    /// Returns the principal of the token with the given SHA-256 hash.
    pub(crate) fn token(&self, digest: &[u8; 32]) -> Option<&Arc<Principal>> {
        self.tokens.get(digest)
    }

    pub(crate) fn browser_origins(&self) -> &OriginSet {
        self.tokens.browser_origins()
    }

    pub(crate) fn user(&self, name: &str) -> Option<&Arc<Principal>> {
        self.users.get(name)
    }

    pub(crate) fn oidc(&self) -> Option<&OidcValidator> {
        self.oidc.as_ref()
    }

    /// Carries over the last-use times and the cached OIDC keys from the previous access file.
    pub(crate) fn inherit_state(&mut self, previous: &Self) {
        for (name, principal) in &self.users {
            previous.users.get(name).into_iter().for_each(|previous| principal.inherit_state(previous));
        }
        self.tokens.inherit_state(&previous.tokens);
        if let (Some(oidc), Some(previous)) = (&mut self.oidc, &previous.oidc) {
            oidc.inherit_state(previous);
        }
    }

    /// Returns the principals of all users and tokens in the file.
    pub(crate) fn principals(&self) -> impl Iterator<Item = &Arc<Principal>> {
        self.users.values().chain(self.tokens.principals())
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::route::{RouteAccess, test_request};

    #[test]
    fn description_shows_a_replaced_token_but_no_secret() {
        let describe = |hash: &str, secret: &str| {
            let text = format!(
                "tokens: {{ci: {{sha256: ['{hash}'], tenants: [a], rights: [read]}}}} # {secret}\n\
                 oidc: {{issuer: i, audience: a, grants: [], sign_in: {{client_secret: {secret}}}}}\n"
            );
            AccessPolicy::describe_without_secrets(&text).unwrap()
        };

        assert_ne!(describe("abcd00", "one"), describe("abce00", "one"));
        assert_eq!(describe("abcd00", "one"), describe("ABCD11", "two"));
    }

    #[test]
    fn restricts_users_to_their_tenants() {
        let access = AccessPolicy::parse(
            "users:\n  one: {tenants: [shop], rights: [read]}\n  two: {tenants: [shop, pay], rights: [read, write]}\n  \
             all: {tenants: ['*'], rights: [read, admin]}",
        )
        .unwrap();
        // Authorizes a user's request for `tenants` and returns the resulting tenant.
        let authorize = |user: &str, required: RouteAccess, tenants: &[&str]| {
            let mut request = test_request(required);
            for tenant in tenants {
                request = request.header("X-Scope-OrgID", *tenant);
            }
            let mut request = request.body(Body::empty()).unwrap();
            access.user(user).unwrap().permissions.authorize(&mut request)?;
            let tenant =
                request.headers().get(Tenant::HEADER).map(|tenant| tenant.to_str().unwrap().to_owned());
            Ok::<_, String>(tenant.unwrap_or_default())
        };
        let query = RouteAccess::Read;
        assert_eq!(authorize("one", query, &[]), Ok("shop".to_owned()));
        assert_eq!(authorize("one", query, &["shop"]), Ok("shop".to_owned()));
        assert_eq!(authorize("two", query, &["pay"]), Ok("pay".to_owned()));
        assert_eq!(authorize("all", query, &["other"]), Ok("other".to_owned()));
        assert_eq!(authorize("two", query, &["pay|shop"]), Ok("pay|shop".to_owned()));
        assert_eq!(authorize("all", RouteAccess::Cluster, &[]), Ok(String::new()));
        for (user, required, tenants) in [
            ("one", query, &["pay"][..]),
            ("one", query, &["shop", "pay"]),
            ("one", query, &["shop|pay"]),
            ("one", query, &["*"]),
            ("one", query, &[""]),
            ("one", RouteAccess::Write, &["shop"]),
            ("one", RouteAccess::Cluster, &[]),
            ("two", query, &[]),
            ("two", RouteAccess::Cluster, &["shop"]),
            ("two", query, &["pay|shop|other"]),
            ("two", RouteAccess::Write, &["pay|shop"]),
            ("all", RouteAccess::Write, &["shop"]),
        ] {
            assert!(authorize(user, required, tenants).is_err(), "{user} {required:?} {tenants:?}");
        }
    }

    #[test]
    fn looks_up_tokens_by_hash() {
        let hash = hex::encode(Sha256::digest("abc"));
        let access = AccessPolicy::parse(&format!(
            "tokens: {{ci: {{sha256: [{hash}], tenants: [shop], rights: [write]}}}}"
        ));
        let access = access.unwrap();
        assert_eq!(
            ["abc", "abd"].map(|token| access.token(&Sha256::digest(token).into()).is_some()),
            [true, false]
        );
        for (text, expected) in [
            ("tokens: {ci: {sha256: [abc], tenants: [shop], rights: [write]}}", "sha256sum"),
            ("users: {ann: {tenants: ['a b'], rights: [read]}}", "a b"),
            ("users: {ann: {tenants: [a], rights: [all]}}", "all"),
            ("users: {ann: {tenants: [a]}}", "rights"),
            ("browser_tokens: {web: {sha256: [], tenant: '*', origins: ['http://a']}}", "one tenant"),
            ("browser_tokens: {web: {sha256: [], tenant: a, origins: []}}", "1 to 32 origins"),
            ("browser_tokens: {web: {sha256: [], tenant: a, origins: ['*']}}", "invalid origin"),
        ] {
            let error = AccessPolicy::parse(text).unwrap_err().to_string();
            assert!(error.contains(expected), "unexpected error for {text}: {error}");
        }
    }
}

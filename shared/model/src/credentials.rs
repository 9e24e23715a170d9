//! API tokens and their permissions, as stored by the metadata group.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::ConfigError;

/// Maximum number of origins per browser token. Every shard map contains all of them.
const MAX_ORIGINS: usize = 32;
const MAX_ORIGIN_BYTES: usize = 256;

/// A permission that a token or user can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Query data.
    Read,
    /// Ingest data.
    Write,
    /// Delete data and pin traces. With access to all tenants, also inspect the cluster.
    Admin,
}

impl Permission {
    /// Returns the name used in files and on the command line.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Parses a permission name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Read, Self::Write, Self::Admin].into_iter().find(|permission| permission.as_str() == name)
    }
}

/// A named API token. It can have several secrets, so that clients can rotate secrets without downtime.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenCredential {
    /// The tenants that the token can access; `*` matches all tenants.
    pub tenants: BTreeSet<String>,
    /// The permissions that the token has for those tenants. Empty for a browser token.
    pub rights: BTreeSet<Permission>,
    /// Maps the hex SHA-256 of each secret to its creation time in Unix seconds.
    pub secrets: BTreeMap<String, i64>,
    /// The origins from which a browser token may send OTLP. Empty for other tokens.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub origins: BTreeSet<String>,
}

impl TokenCredential {
    /// Number of leading hash digits that identify a secret to users.
    pub const SECRET_ID_DIGITS: usize = 8;

    /// Returns whether this is a browser token, whose secrets are public. Stored browser tokens can lack their origins.
    #[must_use]
    pub fn is_browser_token(&self) -> bool {
        self.rights.is_empty()
    }

    /// Validates the tenants and origins of a browser token.
    ///
    /// # Errors
    /// A message that describes the first invalid value.
    pub fn validate_browser_token(
        tenants: &BTreeSet<String>,
        origins: &BTreeSet<String>,
    ) -> Result<(), ConfigError> {
        if tenants.len() != 1 || tenants.contains("*") {
            return Err(ConfigError("a browser token must name exactly one tenant".to_owned()));
        }
        if !(1..=MAX_ORIGINS).contains(&origins.len()) {
            return Err(ConfigError(format!(
                "a browser token must have 1 to {MAX_ORIGINS} origins, not {}",
                origins.len()
            )));
        }
        match origins.iter().find(|origin| !is_valid_origin(origin)) {
            Some(origin) => Err(ConfigError(format!(
                "invalid origin {origin:?}; expected an origin such as https://shop.example or \
                 https://*.shop.example, in lowercase and without a default port, path or trailing slash"
            ))),
            None => Ok(()),
        }
    }
}

/// Returns whether `origin` is spelled as browsers send it, apart from `*` as the first label of the host.
fn is_valid_origin(origin: &str) -> bool {
    let Some((scheme, host)) = origin.split_once("://") else { return false };
    let is_valid = |text: &str, punctuation: &str| {
        !text.is_empty()
            && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || punctuation.contains(c))
    };
    let port = host.rsplit_once(':').map(|(_, port)| port);
    origin.len() <= MAX_ORIGIN_BYTES
        && is_valid(scheme, "+-.")
        && is_valid(host.strip_prefix("*.").unwrap_or(host), "-._:[]")
        && !matches!((scheme, port), ("http", Some("80")) | ("https", Some("443")) | (_, Some("")))
}

/// All tokens, by name.
pub type TokenCredentials = BTreeMap<String, TokenCredential>;

/// The decision of an administrator that clients must authenticate, even if no configuration file requires that.
///
/// It is stored as a token whose hash has no known secret. It therefore reaches each process with the shard map, without
/// which the process has no access to data, and is backed up and recovered with the other tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SignInRequirement {
    /// Whether clients without valid credentials may still send data. The token then has the write permission.
    pub allows_anonymous_writes: bool,
}

impl SignInRequirement {
    /// The name of the token. Revoking it turns sign-in off.
    pub const TOKEN_NAME: &str = "sign-in";
    /// The hash of the token.
    pub const TOKEN_SHA256: &str = "0000000000000000000000000000000000000000000000000000000000000000";

    /// Returns the requirement that a token represents, if it is not an ordinary token.
    #[must_use]
    pub fn from_token(token: &TokenCredential) -> Option<Self> {
        let allows_anonymous_writes = token.rights.contains(&Permission::Write);
        token.secrets.contains_key(Self::TOKEN_SHA256).then_some(Self { allows_anonymous_writes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_must_be_spelled_as_browsers_send_them() {
        for origin in
            ["https://a.example", "https://*.a.example:8443", "http://[::1]:3000", "app://localhost"]
        {
            assert!(is_valid_origin(origin), "{origin}");
        }
        for origin in
            ["null", "a.example", "https://*", "https://a/", "https://A", "https://a:443", "http://a:*"]
        {
            assert!(!is_valid_origin(origin), "{origin}");
        }
    }
}

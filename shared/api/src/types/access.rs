//! Sign-in to the web UI, and the API tokens in the metadata group.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::Permission;

use crate::parameters::parameters;

/// A way to sign in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SignInMethod {
    Oidc,
    Password,
    Token,
}

/// The configured ways to sign in. The list is empty if authentication is off.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SignInMethods {
    pub methods: Vec<SignInMethod>,
}

parameters! {
    /// The start of an OIDC sign-in.
    pub struct OidcStartParams {
        /// The URL of `/ui/sign-in`, as it is registered with the provider.
        pub redirect_uri: String,
    }
}

/// The provider's page at which the browser continues.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct OidcRedirect {
    pub url: String,
    /// The value that the provider returns with the authorization code.
    pub state: String,
}

/// The provider's response to an OIDC sign-in.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OidcCallback {
    pub code: String,
    pub state: String,
    /// The same URL as at the start.
    pub redirect_uri: String,
}

/// A token to create.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TokenDefinition {
    pub name: String,
    /// `*` matches all tenants.
    pub tenants: BTreeSet<String>,
    pub rights: BTreeSet<Permission>,
}

/// A new token.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreatedToken {
    /// The secret, which cannot be retrieved later.
    pub token: String,
}

/// Tokens, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    pub tokens: Vec<TokenSummary>,
}

/// A token without its secrets' values.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TokenSummary {
    pub name: String,
    pub tenants: BTreeSet<String>,
    /// Empty for a browser token.
    pub rights: BTreeSet<Permission>,
    pub secrets: Vec<SecretSummary>,
    /// The origins of a browser token.
    pub origins: BTreeSet<String>,
}

/// One secret of a token. Times are in RFC 3339 format.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SecretSummary {
    /// The first digits of the secret's SHA-256 hash.
    pub id: String,
    #[serde(rename = "made")]
    pub created: String,
    /// Null if no running process has seen the secret.
    pub last_used: Option<String>,
}

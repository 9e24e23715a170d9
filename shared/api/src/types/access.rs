//! Sign-in to the web UI, and the users and API tokens in the metadata group.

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

/// A set of permissions: `read` for a viewer, also `write` for an editor, and also `admin` for an administrator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UserRole {
    Viewer,
    Editor,
    Administrator,
}

impl UserRole {
    #[must_use]
    pub fn rights(self) -> BTreeSet<Permission> {
        match self {
            Self::Viewer => [Permission::Read].into(),
            Self::Editor => [Permission::Read, Permission::Write].into(),
            Self::Administrator => [Permission::Read, Permission::Write, Permission::Admin].into(),
        }
    }
}

/// The permissions of a user.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UserGrant {
    pub role: UserRole,
    /// `*` matches all tenants.
    pub tenants: BTreeSet<String>,
}

/// A user in the configuration store.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserSummary {
    pub name: String,
    pub role: UserRole,
    pub tenants: BTreeSet<String>,
    /// False until the user has accepted an invitation.
    pub has_password: bool,
    /// The end of the user's unused invitation, in Unix seconds.
    #[serde(rename = "invitation_expires", skip_serializing_if = "Option::is_none")]
    pub invitation_expires_s: Option<i64>,
}

/// The source of the requirement to sign in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SignInSource {
    /// Clients need no credentials.
    Off,
    /// An administrator has turned sign-in on through the API.
    Store,
    /// The web configuration has users, or there is an access file.
    File,
}

/// The users, sorted by name.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct UserList {
    pub users: Vec<UserSummary>,
    /// The users of the web configuration, which the API cannot change.
    pub file_users: BTreeSet<String>,
    pub sign_in: SignInSource,
    /// Whether clients may send data without credentials.
    pub anonymous_writes: bool,
    /// The reason why this client cannot turn sign-in on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_only_reason: Option<String>,
    /// An access file with the permissions of `users`.
    pub export: String,
}

/// An invitation, with which a user chooses a password.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Invitation {
    /// It works once, and cannot be retrieved later. The link is `/ui/#invitation=SECRET`.
    pub secret: String,
    /// In Unix seconds.
    #[serde(rename = "expires")]
    pub expires_s: i64,
}

/// The secret of an invitation, and the password that its user has chosen.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct InvitationAcceptance {
    pub secret: String,
    /// If it is omitted, the invitation is only checked.
    pub password: Option<String>,
}

/// The user of an invitation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct InvitedUser {
    pub name: String,
}

/// The settings of a sign-in that no file requires.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SignInSettings {
    /// Required while sign-in is off, and not allowed afterward.
    pub administrator: Option<FirstAdministrator>,
    /// Whether clients may still send data without credentials.
    pub anonymous_writes: bool,
}

/// The user who turns sign-in on.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FirstAdministrator {
    pub name: String,
    pub password: String,
}

//! Sessions of the web UI. A browser exchanges a password, a token or an OIDC sign-in for a cookie with a random
//! secret.
//!
//! A session names its credential and holds no permissions, so revoking the credential or editing the access file
//! takes effect on the next request. Only the hash of the secret is stored.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use axum::extract::Request;
use axum::http::header;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tricord_model::HumanDuration;
use tricord_runtime::now_ms;

use crate::browser::{self, UI_HEADER};
use crate::cookie::find_cookie;
use crate::refresh::RefreshFuture;
use crate::rejection::AuthRejection;

/// The `Authorization` scheme with which a process passes a session on to a peer.
pub(crate) const SESSION_SCHEME: &str = "Session ";
/// The lifetime of a session for a password or an API token.
pub(crate) const SESSION_LIFETIME: HumanDuration = HumanDuration::from_days(7);

/// A signed-in browser. Its JSON form is a storage format.
///
/// A request for a route with [`crate::RouteAccess::Identity`] has the session that its password or token may start
/// as an extension. A request that uses a session has none, so a session cannot extend itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The credential that started the session.
    pub credential: SessionCredential,
    /// The end of the session, in seconds since the Unix epoch.
    pub expires_s: i64,
}

/// The credential that started a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionCredential {
    /// The password of a user.
    Password {
        /// The user's name.
        user: String,
        /// The SHA-256 of the user's bcrypt hash, which changes with the password.
        fingerprint: String,
    },
    /// An API token.
    Token {
        /// The SHA-256 of the token's secret.
        sha256: String,
    },
    /// A token from the OIDC provider.
    Oidc(OidcUser),
}

/// A user whose OIDC token was valid. Its JSON form is a storage format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcUser {
    pub(crate) issuer: String,
    /// The first of the claims `preferred_username`, `email` and `sub` that the token has.
    pub(crate) name: Option<String>,
    /// The name and value of each claim that matched a grant.
    pub(crate) claims: BTreeSet<(String, String)>,
}

/// The sessions by the hashes of their secrets.
pub type SessionTable = HashMap<String, Session>;

/// The store that has the sessions of all processes.
pub trait SessionSource: Send + Sync {
    /// Returns the name of the session cookie, or `None` until the process has joined its cluster.
    fn cookie_name(&self) -> Option<String>;

    /// Fetches the latest sessions and passes them to [`crate::Authenticator::set_sessions`]. Returns whether it
    /// succeeded.
    fn refresh(self: Arc<Self>) -> RefreshFuture<bool>;
}

impl Session {
    pub(crate) fn new(credential: SessionCredential, lifetime: HumanDuration) -> Self {
        Self { credential, expires_s: now_ms().saturating_add_unsigned(lifetime.as_millis()) / 1000 }
    }

    /// Starts the session of a user who has just chosen a password.
    #[must_use]
    pub fn for_password(user: &str, password_hash: &str) -> Self {
        let credential =
            SessionCredential::Password { user: user.to_owned(), fingerprint: hash_secret(password_hash) };
        Self::new(credential, SESSION_LIFETIME)
    }

    /// Returns the name of the user, unless an API token started the session.
    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        match &self.credential {
            SessionCredential::Password { user, .. } => Some(user),
            SessionCredential::Oidc(user) => user.name.as_deref(),
            SessionCredential::Token { .. } => None,
        }
    }

    /// Returns the number of seconds until the session ends, or 0 if it has ended.
    #[must_use]
    pub fn remaining_s(&self) -> i64 {
        self.expires_s.saturating_sub(now_ms() / 1000).max(0)
    }
}

/// Returns 256 random bits as text that is valid in URLs and cookies.
#[must_use]
pub fn generate_secret() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

/// Returns the hexadecimal SHA-256 of a token or of a session's secret.
#[must_use]
pub fn hash_secret(secret: &str) -> String {
    hex::encode(Sha256::digest(secret))
}

/// Returns the session secret in a request's cookie.
///
/// The cookie counts only if the web UI sent the request from the server's own origin. This prevents cross-site
/// request forgery (CSRF), also from the other ports and subdomains that `SameSite` treats as the same site.
///
/// While the process starts, a cookie cannot be verified. A 401 response would send the user to the sign-in form.
pub(crate) fn cookie_secret(
    request: &Request,
    source: Option<&Arc<dyn SessionSource>>,
) -> Result<Option<String>, AuthRejection> {
    let headers = request.headers();
    let has_ui_cookie = headers.contains_key(UI_HEADER) && headers.contains_key(header::COOKIE);
    if !has_ui_cookie || browser::is_cross_origin(request) {
        return Ok(None);
    }

    let name = source.and_then(|source| source.cookie_name()).ok_or(AuthRejection::Unverifiable)?;
    Ok(find_cookie(headers, &name).map(str::to_owned))
}

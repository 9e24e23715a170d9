//! The users, tokens, sessions and rules that a listener currently has.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderValue, header};
use tricord_model::SignInRequirement;

use crate::access::AccessPolicy;
use crate::browser_token;
use crate::credentials::{Principal, TokenTable};
use crate::identity::{ClientIdentity, ClientName, needs_identity};
use crate::rejection::AuthRejection;
use crate::rules::WebRules;
use crate::session::SessionTable;
use crate::user_table::UserTable;

#[derive(Clone, Debug, Default)]
pub(super) struct ActiveConfig {
    pub(super) rules: Arc<WebRules>,
    /// Whether `rules` come from a file, whose next version may add the first user.
    pub(super) has_rules_file: bool,
    /// Without an access file, every authenticated client has all permissions.
    pub(super) access: Option<Arc<AccessPolicy>>,
    /// The tokens from the metadata group.
    pub(super) tokens: Arc<TokenTable>,
    /// The version of the shard map that contained `tokens`.
    pub(super) map_version: u64,
    pub(super) sign_in: Option<SignInRequirement>,
    /// Whether `sign_in` is not known yet.
    pub(super) is_starting: bool,
    /// Whether an API request can set `sign_in`.
    pub(super) may_enable_sign_in: bool,
    pub(super) users: Arc<UserTable>,
    pub(super) sessions: Arc<SessionTable>,
    /// The revision of the stored sessions.
    pub(super) session_revision: u64,
}

impl ActiveConfig {
    /// Returns the origin of an OTLP/HTTP request if any browser token lists it.
    pub(super) fn browser_token_origin(&self, request: &Request) -> Option<HeaderValue> {
        let origin = request.headers().get(header::ORIGIN).filter(|_| self.accepts_tokens())?;
        let mut origins =
            self.access.iter().map(|access| access.browser_origins()).chain([self.tokens.browser_origins()]);
        let is_allowed =
            browser_token::accepts_browser_token(request) && origins.any(|origins| origins.allows(origin));
        is_allowed.then(|| origin.clone())
    }

    pub(super) fn files_require_credentials(&self) -> bool {
        self.access.is_some() || !self.rules.users.is_empty()
    }

    pub(super) fn requires_credentials(&self) -> bool {
        self.files_require_credentials() || self.sign_in.is_some()
    }

    /// Returns whether clients need a password, a token or a certificate.
    pub(super) fn requires_authentication(&self) -> bool {
        self.requires_credentials() || self.rules.requires_authentication()
    }

    pub(super) fn allows_anonymous_writes(&self) -> bool {
        !self.files_require_credentials()
            && self.sign_in.is_some_and(|sign_in| sign_in.allows_anonymous_writes)
    }

    pub(super) fn accepts_tokens(&self) -> bool {
        self.access.is_some() || self.sign_in.is_some()
    }

    /// Returns whether it is unknown if a client needs credentials.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_starting && !self.files_require_credentials()
    }

    /// Authorizes the request of a user whose password was correct. `name` is `None` if no users are configured.
    pub(super) fn authorize_user(
        &self,
        name: Option<String>,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        if let Some(principal) = name.as_ref().and_then(|name| self.users.principals.get(name)) {
            return principal.authorize(request);
        }
        if name.is_none() && self.sign_in.is_some() {
            return Err(AuthRejection::Unauthenticated);
        }

        ClientName::attach(request, name.as_deref());
        let Some(access) = &self.access else {
            if needs_identity(request) {
                request.extensions_mut().insert(ClientIdentity::unrestricted(name));
            }
            return Ok(());
        };

        let name = name.ok_or(AuthRejection::Unauthenticated)?;
        match access.user(&name) {
            Some(principal) => principal.authorize(request),
            None if needs_identity(request) => {
                request.extensions_mut().insert(ClientIdentity::from_grants(Some(name.as_str()), []));
                Ok(())
            }
            None => Err(AuthRejection::Forbidden(
                "the user has no tenants or permissions in the access file".to_owned(),
            )),
        }
    }

    /// Returns the principal of the token with the given SHA-256 hash.
    pub(super) fn token(&self, digest: &[u8; 32]) -> Option<&Arc<Principal>> {
        let from_file = self.access.as_ref().and_then(|access| access.token(digest));
        from_file.or_else(|| self.tokens.get(digest).filter(|_| self.accepts_tokens()))
    }
}

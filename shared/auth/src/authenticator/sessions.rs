//! Starts the sessions of OIDC users, and authorizes the requests that use a session.

use std::sync::Arc;

use axum::extract::Request;
use tokio::time::Instant;

use super::{ActiveConfig, Authenticator};
use crate::login::LoginError;
use crate::oidc::{OidcSignInConfig, OidcSignInResponse};
use crate::rejection::AuthRejection;
use crate::session::{Session, SessionCredential, SessionSource, SessionTable, hash_secret};

impl Authenticator {
    /// Enables sessions. Only the first call has an effect.
    pub fn set_session_source(&self, source: Arc<dyn SessionSource>) {
        let _ = self.sources.sessions.set(source);
    }

    /// Replaces the sessions with the result of `load`, unless they already have this revision.
    pub fn set_sessions(&self, revision: u64, load: impl FnOnce() -> SessionTable) {
        if self.active.read().session_revision != revision {
            let sessions = Arc::new(load());
            let mut active = self.active.write();
            active.sessions = sessions;
            active.session_revision = revision;
        }
    }

    /// Returns the valid session with this secret. Refreshes the sessions first if it is unknown, because another
    /// process may have just created it.
    pub async fn find_session(&self, secret: &str) -> Option<Session> {
        let hash = hash_secret(secret);
        let lookup =
            || self.active.read().sessions.get(&hash).filter(|session| session.remaining_s() > 0).cloned();
        if let Some(found) = lookup() {
            return Some(found);
        }

        // A failed refresh leads to the sign-in form, where passwords and tokens work without the metadata group.
        let source = Arc::clone(self.sources.sessions.get()?);
        let refresher = &self.sources.session_refresher;
        refresher
            .ensure_fresh(Instant::now(), || lookup().is_some(), async move || source.refresh().await)
            .await;
        lookup()
    }

    /// Returns the OAuth client for signing in, if the access file has one.
    #[must_use]
    pub fn oidc_sign_in(&self) -> Option<OidcSignInConfig> {
        self.snapshot().access?.oidc()?.sign_in_config()
    }

    /// Validates the provider's response to a sign-in, and returns the session to store.
    ///
    /// # Errors
    /// [`LoginError`] if the ID token is invalid or matches no grant.
    pub async fn verify_oidc_sign_in(&self, response: &OidcSignInResponse) -> Result<Session, LoginError> {
        let access = self.snapshot().access;
        let result = match access.as_ref().and_then(|access| access.oidc()) {
            Some(oidc) => oidc.verify_sign_in(response, self.sources.fetch_keys.get()).await,
            None => Err(AuthRejection::Unauthenticated),
        };

        result.map_err(|rejection| {
            self.rejections.count(&rejection);
            match rejection {
                AuthRejection::Unauthenticated => LoginError::Unauthenticated(
                    "the provider's ID token is invalid; the server's log has the reason".to_owned(),
                ),
                other => other.into(),
            }
        })
    }

    /// Authorizes a request as if it had the credential that started its session, and attaches that credential.
    pub(super) async fn authorize_session(
        &self,
        config: &ActiveConfig,
        secret: &str,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        let session = self.find_session(secret).await.ok_or(AuthRejection::Unauthenticated)?;
        request.extensions_mut().insert(session.credential.clone());

        match session.credential {
            SessionCredential::Password { user, fingerprint } => {
                if config.users.passwords.fingerprint(&user) != Some(fingerprint) {
                    return Err(AuthRejection::Unauthenticated);
                }
                config.authorize_user(Some(user), request)
            }
            SessionCredential::Token { sha256 } => {
                let mut digest = [0; 32];
                hex::decode_to_slice(sha256, &mut digest).map_err(|_| AuthRejection::Unauthenticated)?;
                self.find_token(&digest).await?.authorize(request)
            }
            SessionCredential::Oidc(user) => {
                let oidc = config.access.as_ref().and_then(|access| access.oidc());
                oidc.ok_or(AuthRejection::Unauthenticated)?.authorize_user(&user, request)
            }
        }
    }
}

//! Finds the credential in a request, and checks that it permits the request.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderValue, Method, header};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::{ActiveConfig, Authenticator};
use crate::credentials::Principal;
use crate::identity::needs_identity;
use crate::oidc::is_jwt;
use crate::rejection::AuthRejection;
use crate::route::{RouteOption, has_option};
use crate::session::{self, SESSION_LIFETIME, SESSION_SCHEME, Session, SessionCredential};
use crate::users::AuthResult;

/// The header in which Grafana forwards a user's ID token.
const ID_TOKEN_HEADER: &str = "x-id-token";

impl Authenticator {
    /// Checks the `Authorization` header, and then the request's other credential. A reverse proxy can fill that
    /// header with its own password, and Grafana with an access token that only the provider understands.
    ///
    /// The header then has the accepted credential, because handlers forward it to peers.
    pub(super) async fn check_credentials(
        &self,
        config: &ActiveConfig,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        let rejection = match self.check_authorization(config, request).await {
            Err(rejection @ (AuthRejection::Unauthenticated | AuthRejection::Unverifiable)) => rejection,
            result => return result,
        };

        let fallback = self.find_fallback(request)?.and_then(|text| HeaderValue::try_from(text).ok());
        let mut authorization = fallback.ok_or(rejection)?;
        authorization.set_sensitive(true);

        request.headers_mut().insert(header::AUTHORIZATION, authorization);
        self.check_authorization(config, request).await
    }

    /// Returns the `Authorization` header for the request's session cookie or ID token.
    fn find_fallback(&self, request: &Request) -> Result<Option<String>, AuthRejection> {
        // A sign-in with a wrong password must fail, even if the browser still has a session.
        let is_sign_in = needs_identity(request) && request.method() == Method::POST;
        if is_sign_in && request.headers().contains_key(header::AUTHORIZATION) {
            return Ok(None);
        }

        if let Some(secret) = session::cookie_secret(request, self.sources.sessions.get())? {
            return Ok(Some(format!("{SESSION_SCHEME}{secret}")));
        }

        let id_token = request.headers().get(ID_TOKEN_HEADER).and_then(|value| value.to_str().ok());
        Ok(id_token.filter(|token| is_jwt(token)).map(|token| format!("Bearer {token}")))
    }

    /// Checks the `Authorization` header. This waits only if the credential is not known to be valid.
    pub(super) async fn check_authorization(
        &self,
        config: &ActiveConfig,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        if !(config.allows_anonymous_writes() && has_option(request, RouteOption::Ingestion)) {
            return self.check_credential(config, request).await;
        }

        // A sender may still have the credentials of another backend, which were ignored until sign-in was turned on. Its
        // requests must not wait for a refresh of the tokens.
        let token = request.headers().get(header::AUTHORIZATION).and_then(bearer_token);
        if token.is_some_and(|token| config.token(&Sha256::digest(token).into()).is_none()) {
            return Ok(());
        }

        match self.check_credential(config, request).await {
            Err(AuthRejection::Unauthenticated | AuthRejection::Unverifiable | AuthRejection::Busy) => Ok(()),
            result => result,
        }
    }

    async fn check_credential(
        &self,
        config: &ActiveConfig,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        let authorization = request.headers().get(header::AUTHORIZATION).cloned();
        if let Some(secret) = authorization.as_ref().and_then(session_secret) {
            return self.authorize_session(config, secret, request).await;
        }

        if let Some(token) = authorization.as_ref().and_then(bearer_token).filter(|_| config.accepts_tokens())
        {
            let digest = Sha256::digest(token).into();
            let principal =
                match (config.token(&digest), config.access.as_ref().and_then(|access| access.oidc())) {
                    (Some(principal), _) => Arc::clone(principal),
                    (None, Some(oidc)) if is_jwt(token) => {
                        return oidc.authorize(token, self.sources.fetch_keys.get(), request).await;
                    }
                    (None, _) => self.find_token(&digest).await?,
                };
            offer_session(request, || Some(SessionCredential::Token { sha256: hex::encode(digest) }));
            return principal.authorize(request);
        }

        let name = match config.users.passwords.authenticate(authorization.as_ref()).await {
            AuthResult::Authenticated(name) => name,
            AuthResult::Unauthenticated => return Err(AuthRejection::Unauthenticated),
            AuthResult::Busy => return Err(AuthRejection::Busy),
        };
        offer_session(request, || {
            let user = name.clone()?;
            Some(SessionCredential::Password {
                fingerprint: config.users.passwords.fingerprint(&user)?,
                user,
            })
        });
        config.authorize_user(name, request)
    }

    /// Looks up a token. Refreshes the tokens first if it is unknown, because it may have just been created.
    pub(super) async fn find_token(&self, digest: &[u8; 32]) -> Result<Arc<Principal>, AuthRejection> {
        let lookup = || self.snapshot().token(digest).map(Arc::clone);
        if lookup().is_none()
            && let Some(refresh) = self.sources.refresh_tokens.get()
        {
            let refresher = &self.sources.token_refresher;
            if !refresher.ensure_fresh(Instant::now(), || lookup().is_some(), async || refresh().await).await
            {
                return Err(AuthRejection::Unverifiable);
            }
        }
        lookup().ok_or(AuthRejection::Unauthenticated)
    }
}

/// Attaches the session that the request's credential may start, if the route can start one.
fn offer_session(request: &mut Request, credential: impl FnOnce() -> Option<SessionCredential>) {
    if needs_identity(request)
        && let Some(credential) = credential()
    {
        request.extensions_mut().insert(Session::new(credential, SESSION_LIFETIME));
    }
}

/// Returns the bearer token in an `Authorization` header.
fn bearer_token(authorization: &HeaderValue) -> Option<&str> {
    let (scheme, token) = authorization.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn session_secret(authorization: &HeaderValue) -> Option<&str> {
    authorization.to_str().ok()?.strip_prefix(SESSION_SCHEME)
}

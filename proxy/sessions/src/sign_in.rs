//! `/api/v1/session`: signs browsers in to the web UI and out of it.
//!
//! No process keeps any state between the steps of an OIDC sign-in, so each step may reach another proxy. The PKCE
//! verifier and the nonce stay in a short-lived cookie whose name contains the `state` parameter.

mod oidc_flow;
mod session_store;
mod user_api;
mod user_store;

use std::sync::Arc;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{AppendHeaders, IntoResponse, Response};
use axum::{Extension, Json, Router};
use tricord_api::parameters::{ParameterPair, Parameters};
use tricord_api::routes::access as routes;
use tricord_api::types::access::{OidcCallback, OidcStartParams, SignInMethod, SignInMethods};
use tricord_api::{ApiError, BindEndpoint, Envelope};
use tricord_auth::{Authenticator, OidcSignInConfig, Session, SessionSource, find_cookie, set_cookie};

use self::oidc_flow::{OidcFlow, PendingSignIn};
pub use self::session_store::SessionStore;

const PENDING_COOKIE_PREFIX: &str = "tricord_oidc_";
/// The time that a user has to sign in at the provider.
const PENDING_LIFETIME_S: i64 = 15 * 60;

#[derive(Clone)]
struct SignInApi {
    authenticator: Authenticator,
    sessions: Arc<SessionStore>,
    /// Whether this process was the whole cluster at startup.
    is_single_process: bool,
}

/// Returns the routes for a process with a proxy.
pub fn routes(authenticator: Authenticator, sessions: Arc<SessionStore>, is_single_process: bool) -> Router {
    Router::new()
        .bind(&routes::SIGN_IN_METHODS, list_methods)
        .bind(&routes::START_SESSION, start_session)
        .bind(&routes::END_SESSION, end_session)
        .bind(&routes::END_USER_SESSIONS, end_user_sessions)
        .bind(&routes::START_OIDC, start_oidc)
        .bind(&routes::FINISH_OIDC, finish_oidc)
        .merge(user_api::routes())
        .with_state(SignInApi { authenticator, sessions, is_single_process })
}

impl SignInApi {
    /// Stores a session, and returns the header that sets its cookie.
    async fn sign_in(&self, headers: &HeaderMap, session: Session) -> Result<(HeaderName, String), ApiError> {
        let max_age_s = session.remaining_s();
        let secret = self.sessions.create(session).await.map_err(store_error)?;
        Ok(set_cookie(headers, &self.cookie_name()?, &secret, max_age_s))
    }

    fn cookie_name(&self) -> Result<String, ApiError> {
        let message = "this process has not joined its cluster yet; retry later";
        self.sessions.cookie_name().ok_or_else(|| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, message))
    }

    fn oidc_config(&self) -> Result<OidcSignInConfig, ApiError> {
        let message = "OIDC sign-in is not configured; add oidc.sign_in to the access file";
        self.authenticator.oidc_sign_in().ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, message))
    }
}

async fn list_methods(State(api): State<SignInApi>) -> Envelope<SignInMethods> {
    let configured = [
        api.authenticator.oidc_sign_in().map(|_| SignInMethod::Oidc),
        api.authenticator.has_basic_auth().then_some(SignInMethod::Password),
        api.authenticator.accepts_tokens().then_some(SignInMethod::Token),
    ];
    Envelope::new(SignInMethods { methods: configured.into_iter().flatten().collect() }, Vec::new())
}

async fn start_session(
    State(api): State<SignInApi>,
    session: Option<Extension<Session>>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let Some(Extension(session)) = session else {
        return Err(ApiError::bad_request(
            "a session requires a password or a token in the Authorization header",
        ));
    };

    let cookie = api.sign_in(&headers, session).await?;
    Ok((StatusCode::NO_CONTENT, [cookie]).into_response())
}

async fn end_session(State(api): State<SignInApi>, headers: HeaderMap) -> Result<Response, ApiError> {
    let name = api.cookie_name()?;
    let result = match find_cookie(&headers, &name) {
        Some(secret) => api.sessions.delete(secret).await.map_err(store_error),
        None => Ok(()),
    };

    // The browser deletes the cookie even if the metadata group is unavailable.
    let cookie = set_cookie(&headers, &name, "", 0);
    Ok(([cookie], result.map(|()| StatusCode::NO_CONTENT)).into_response())
}

async fn end_user_sessions(
    State(api): State<SignInApi>,
    Path(name): Path<String>,
) -> Result<StatusCode, ApiError> {
    let is_match = |session: &Session| name == "*" || session.user_name() == Some(&name);

    match api.sessions.delete_matching(is_match).await.map_err(store_error)? {
        0 => Err(ApiError::new(StatusCode::NOT_FOUND, format!("user {name:?} has no session"))),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

async fn start_oidc(
    State(api): State<SignInApi>,
    Query(pairs): Query<Vec<ParameterPair>>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (params, warning) = OidcStartParams::from_pairs(&pairs)?;
    let flow = OidcFlow::discover(api.oidc_config()?, params.redirect_uri).await?;
    let (redirect, pending) = flow.start();

    let name = format!("{PENDING_COOKIE_PREFIX}{}", redirect.state);
    let cookie = set_cookie(&headers, &name, &pending.to_cookie(), PENDING_LIFETIME_S);
    Ok(([cookie], Envelope::new(redirect, Vec::from_iter(warning))).into_response())
}

async fn finish_oidc(
    State(api): State<SignInApi>,
    headers: HeaderMap,
    body: Result<Json<OidcCallback>, JsonRejection>,
) -> Result<Response, ApiError> {
    let Json(callback) = body?;
    let name = format!("{PENDING_COOKIE_PREFIX}{}", callback.state);
    let Some(pending) = find_cookie(&headers, &name).and_then(PendingSignIn::from_cookie) else {
        return Err(ApiError::bad_request(
            "the sign-in has expired or was started in another browser; try again",
        ));
    };

    let flow = OidcFlow::discover(api.oidc_config()?, callback.redirect_uri).await?;
    let response = flow.finish(callback.code, pending).await?;
    let session = api.authenticator.verify_oidc_sign_in(&response).await;
    let session = session.map_err(|error| ApiError::new(StatusCode::FORBIDDEN, error.to_string()))?;

    let cookies = [api.sign_in(&headers, session).await?, set_cookie(&headers, &name, "", 0)];
    Ok((StatusCode::NO_CONTENT, AppendHeaders(cookies)).into_response())
}

fn store_error(error: tricord_wire::Error) -> ApiError {
    ApiError::new(StatusCode::SERVICE_UNAVAILABLE, format!("cannot store the session: {}", error.message))
}

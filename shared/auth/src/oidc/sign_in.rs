//! The settings of the sign-in to the web UI, and the validation of the provider's response.

use std::fmt;

use serde::Deserialize;
use serde_json::Value;
use tricord_model::HumanDuration;

use super::grant::discard_unverified;
use super::{FetchKeysFn, KeySource, OidcValidator};
use crate::audit;
use crate::error::{WebConfigError, invalid_config};
use crate::rejection::AuthRejection;
use crate::session::{Session, SessionCredential};

/// The `oidc.sign_in` section of the access file.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SignInSection {
    /// Defaults to the audience.
    client_id: Option<String>,
    /// A public client has no secret.
    client_secret: Option<String>,
    scopes: Vec<String>,
    /// The provider cannot end a session, so this is how long a user keeps access after being removed there.
    session_lifetime: HumanDuration,
}

impl Default for SignInSection {
    fn default() -> Self {
        Self {
            client_id: None,
            client_secret: None,
            scopes: ["openid", "profile", "email"].map(str::to_owned).into(),
            session_lifetime: HumanDuration::from_secs(12 * 3600),
        }
    }
}

impl fmt::Debug for SignInSection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("SignInSection").field("client_id", &self.client_id).finish_non_exhaustive()
    }
}

impl SignInSection {
    pub(super) fn validate(&self) -> Result<(), WebConfigError> {
        if !self.scopes.iter().any(|scope| scope == "openid") {
            return invalid_config("oidc: sign_in: scopes must contain openid");
        }
        if self.session_lifetime < HumanDuration::from_secs(1) {
            return invalid_config("oidc: sign_in: session_lifetime must be at least 1s");
        }
        Ok(())
    }
}

/// The OAuth client with which users sign in.
pub struct OidcSignInConfig {
    /// The provider's URL and CA.
    pub provider: KeySource,
    /// The client's ID, which is the audience of its ID tokens.
    pub client_id: String,
    /// The secret of a confidential client.
    pub client_secret: Option<String>,
    /// The scopes to request.
    pub scopes: Vec<String>,
}

/// The result of exchanging an authorization code.
pub struct OidcSignInResponse {
    /// The ID token, which has not been validated.
    pub id_token: String,
    /// The nonce that was sent at the start of the sign-in.
    pub nonce: String,
    /// The response of the UserInfo endpoint, or null if the provider has none.
    pub userinfo: Result<Value, UserInfoFailure>,
}

/// A failed request to the UserInfo endpoint.
#[derive(Debug, thiserror::Error)]
#[error("the OIDC provider's UserInfo endpoint failed: {message}")]
pub struct UserInfoFailure {
    /// The cause.
    pub message: String,
    /// Whether a later sign-in may succeed. In some setups, the endpoint never works and is not needed.
    pub is_transient: bool,
}

impl OidcValidator {
    pub(crate) fn sign_in_config(&self) -> Option<OidcSignInConfig> {
        let section = self.config.sign_in.as_ref()?;
        Some(OidcSignInConfig {
            provider: self.key_source(),
            client_id: self.client_id(section).to_owned(),
            client_secret: section.client_secret.clone(),
            scopes: section.scopes.clone(),
        })
    }

    /// Returns the greatest length of a session, also for one that starts with a token.
    pub(super) fn session_lifetime(&self) -> HumanDuration {
        self.config.sign_in.as_ref().unwrap_or(&SignInSection::default()).session_lifetime
    }

    fn client_id<'a>(&'a self, section: &'a SignInSection) -> &'a str {
        section.client_id.as_ref().unwrap_or(&self.config.audience)
    }

    /// Validates the provider's response, and returns the session that it starts.
    pub(crate) async fn verify_sign_in(
        &self,
        response: &OidcSignInResponse,
        fetch: Option<&FetchKeysFn>,
    ) -> Result<Session, AuthRejection> {
        let section = self.config.sign_in.as_ref().ok_or(AuthRejection::Unauthenticated)?;
        let client_id = self.client_id(section);
        let mut claims = self.validate_token(&response.id_token, client_id, fetch).await?;

        let is_for_other_client = claims.get("azp").is_some_and(|party| party != client_id);
        if is_for_other_client || claims["nonce"] != response.nonce {
            self.log_rejection("the ID token belongs to another sign-in (nonce) or client (azp)");
            return Err(AuthRejection::Unauthenticated);
        }

        let needs_userinfo = self.config.grants.iter().any(|grant| grant.needs_userinfo(&claims));
        match &response.userinfo {
            Ok(userinfo) => merge_userinfo(&mut claims, userinfo.clone()),
            // The session would otherwise have the wrong permissions until it ends.
            Err(failure) if failure.is_transient && needs_userinfo => {
                self.log_rejection(&failure.to_string());
                return Err(AuthRejection::Forbidden(format!("{failure}; try again later")));
            }
            Err(failure) => tracing::warn!(%failure, "using only the claims of the ID token"),
        }

        let user = self.user_from_claims(&claims);
        audit::record_client(user.name.as_deref().unwrap_or_default());

        // A public provider has any number of users, whose sessions would otherwise fill the store.
        if user.claims.is_empty() {
            let failure = response.userinfo.as_ref().err().map(UserInfoFailure::to_string);
            let cause = self.explain_missing_claims(&claims).or(failure);
            return Err(AuthRejection::Forbidden(format!(
                "no OIDC grant matches the claims of {}; {}",
                user.name.as_deref().unwrap_or("this user"),
                cause.as_deref().unwrap_or("an administrator must add one to the access file")
            )));
        }
        Ok(Session::new(SessionCredential::Oidc(user), section.session_lifetime))
    }
}

/// Adds the claims that the ID token lacks. Either source can mark a claim as unverified.
fn merge_userinfo(claims: &mut Value, mut userinfo: Value) {
    discard_unverified(&mut userinfo);

    if let (Some(claims), Value::Object(userinfo)) = (claims.as_object_mut(), userinfo)
        && userinfo.get("sub") == claims.get("sub")
    {
        for (name, value) in userinfo {
            claims.entry(name).or_insert(value);
        }
    }

    discard_unverified(claims);
}

//! `/api/v1/admin/tokens`: lists, creates and revokes the tokens in the metadata group.

use std::time::Duration;

use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::{Json, Router};
use tricord_api::routes::access as routes;
use tricord_api::types::access::{CreatedToken, TokenDefinition, TokenList};
use tricord_api::{ApiError, BindEndpoint, Envelope};
use tricord_auth::{Authenticator, audit_detail, hash_secret};
use tricord_metadata_client::ClusterHandle;
use tricord_model::SignInRequirement;
use tricord_wire::ErrorKind;
use tricord_wire::proto::metadata as pb;

use crate::tokens::{generate_token, list_tokens};

/// Timeout for a call to the metadata group.
pub(crate) const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
struct TokenApi {
    cluster: ClusterHandle,
    authenticator: Authenticator,
}

/// Returns the routes for a process with a proxy.
pub fn routes(cluster: ClusterHandle, authenticator: Authenticator) -> Router {
    Router::new()
        .bind(&routes::LIST_TOKENS, list)
        .bind(&routes::CREATE_TOKEN, create)
        .bind(&routes::REVOKE_TOKEN, revoke)
        .with_state(TokenApi { cluster, authenticator })
}

impl TokenApi {
    /// Returns the cluster if tokens are accepted. Otherwise, every client counts as an administrator, and could
    /// create a token that becomes valid later.
    fn cluster(&self) -> Result<&ClusterHandle, ApiError> {
        let message =
            "tokens require an access file; start Tricord with --access, or turn sign-in on in the web UI";
        let is_enabled = self.authenticator.accepts_tokens();
        is_enabled.then_some(&self.cluster).ok_or_else(|| ApiError::new(StatusCode::CONFLICT, message))
    }

    async fn list(&self) -> Result<TokenList, ApiError> {
        let status = self.cluster()?.status(METADATA_TIMEOUT).await.map_err(to_api_error)?;
        Ok(list_tokens(status))
    }

    async fn change(&self, request: pb::SetCredentialRequest) -> Result<(), ApiError> {
        if request.name == SignInRequirement::TOKEN_NAME && self.authenticator.sign_in_requirement().is_some()
        {
            return Err(ApiError::bad_request("this token name is reserved while sign-in is on"));
        }

        self.cluster()?.set_credential(request, METADATA_TIMEOUT).await.map_err(to_api_error)?;
        Ok(())
    }
}

async fn list(State(api): State<TokenApi>) -> Result<Envelope<TokenList>, ApiError> {
    Ok(Envelope::new(api.list().await?, Vec::new()))
}

async fn create(
    State(api): State<TokenApi>,
    body: Result<Json<TokenDefinition>, JsonRejection>,
) -> Result<Envelope<CreatedToken>, ApiError> {
    let Json(TokenDefinition { name, tenants, rights }) = body?;
    let tenants = Vec::from_iter(tenants);
    let rights: Vec<String> = rights.iter().map(|right| right.as_str().to_owned()).collect();
    audit_detail("token", &name);
    audit_detail("tenants", &tenants.join(","));
    audit_detail("rights", &rights.join(","));

    if tenants.is_empty() || rights.is_empty() {
        return Err(ApiError::bad_request("a token needs at least one tenant and one permission"));
    }
    // The same call would change the permissions of an existing token.
    if api.list().await?.tokens.iter().any(|token| token.name == name) {
        return Err(ApiError::new(StatusCode::CONFLICT, format!("token {name} exists; use another name")));
    }

    let token = generate_token();
    let add_sha256 = hash_secret(&token);
    api.change(pb::SetCredentialRequest { name, tenants, rights, add_sha256, ..Default::default() }).await?;
    Ok(Envelope::new(CreatedToken { token }, Vec::new()))
}

async fn revoke(State(api): State<TokenApi>, Path(name): Path<String>) -> Result<StatusCode, ApiError> {
    api.change(pb::SetCredentialRequest { name, remove: true, ..Default::default() }).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(crate) fn to_api_error(error: tricord_wire::Error) -> ApiError {
    let status = match error.kind {
        ErrorKind::Invalid => StatusCode::BAD_REQUEST,
        ErrorKind::NotFound => StatusCode::NOT_FOUND,
        ErrorKind::Conflict | ErrorKind::Limit => StatusCode::CONFLICT,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    ApiError::new(status, error.message)
}

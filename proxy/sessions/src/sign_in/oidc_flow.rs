//! The OAuth 2.0 authorization code flow with PKCE. The authenticator validates the resulting ID token.

use std::time::{Duration, Instant};

use axum::http::StatusCode;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse, BasicTokenType,
};
use oauth2::{
    AccessToken, AuthType, AuthUrl, AuthorizationCode, ClientId, ClientSecret, CsrfToken, EndpointNotSet,
    EndpointSet, PkceCodeChallenge, PkceCodeVerifier, RedirectUrl, RefreshToken, RequestTokenError, Scope,
    StandardRevocableToken, TokenResponse, TokenUrl,
};
use parking_lot::Mutex;
use reqwest::redirect::Policy;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::{Semaphore, SemaphorePermit};
use tricord_api::ApiError;
use tricord_api::types::access::OidcRedirect;
use tricord_auth::{KeySource, OidcSignInConfig, OidcSignInResponse, UserInfoFailure, generate_secret};

use crate::identity_provider::{ProviderClient, ProviderError};

/// The age after which the provider's endpoints are discovered again.
const DISCOVERY_TTL: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_CONCURRENT_REQUESTS: usize = 64;

/// The fields of a token response that a sign-in needs. Providers deviate from the standard in the others: Entra ID
/// can send `expires_in` as a string.
#[derive(Debug, Serialize, Deserialize)]
struct IssuedTokens {
    access_token: AccessToken,
    id_token: Option<String>,
}

impl TokenResponse for IssuedTokens {
    type TokenType = BasicTokenType;

    fn access_token(&self) -> &AccessToken {
        &self.access_token
    }

    fn token_type(&self) -> &BasicTokenType {
        &BasicTokenType::Bearer
    }

    fn expires_in(&self) -> Option<Duration> {
        None
    }

    fn refresh_token(&self) -> Option<&RefreshToken> {
        None
    }

    fn scopes(&self) -> Option<&Vec<Scope>> {
        None
    }
}

type OauthClient<Endpoint = EndpointSet> = oauth2::Client<
    BasicErrorResponse,
    IssuedTokens,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    Endpoint,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    Endpoint,
>;

/// The fields of the discovery document that a sign-in needs.
#[derive(Clone, Deserialize)]
struct ProviderEndpoints {
    authorization_endpoint: AuthUrl,
    token_endpoint: TokenUrl,
    userinfo_endpoint: Option<String>,
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

/// A provider's endpoints, and a client for them.
#[derive(Clone)]
struct Provider {
    source: KeySource,
    discovered_at: Instant,
    http: ProviderClient,
    endpoints: ProviderEndpoints,
}

impl Provider {
    /// Returns the cached provider, or discovers it. Anyone can start a sign-in, so that must not cause requests.
    async fn get(source: &KeySource) -> Result<Self, ApiError> {
        static CACHE: Mutex<Option<Provider>> = Mutex::new(None);

        let is_valid =
            |cached: &Self| cached.source == *source && cached.discovered_at.elapsed() < DISCOVERY_TTL;
        if let Some(cached) = CACHE.lock().clone().filter(is_valid) {
            return Ok(cached);
        }

        // A redirect would send the authorization code and the client's secret to another host.
        let _permit = acquire_permit()?;
        let http = ProviderClient::new(source, Policy::none()).map_err(provider_error)?;
        let endpoints: ProviderEndpoints = http.discover(&source.issuer).await.map_err(provider_error)?;
        KeySource::check_url(&endpoints.authorization_endpoint).map_err(provider_error)?;

        let provider = Self { source: source.clone(), discovered_at: Instant::now(), http, endpoints };
        *CACHE.lock() = Some(provider.clone());
        Ok(provider)
    }
}

/// The secrets of a sign-in that waits for the provider's response.
pub(super) struct PendingSignIn {
    verifier: PkceCodeVerifier,
    nonce: String,
}

impl PendingSignIn {
    pub(super) fn to_cookie(&self) -> String {
        format!("{}.{}", self.verifier.secret(), self.nonce)
    }

    pub(super) fn from_cookie(value: &str) -> Option<Self> {
        let (verifier, nonce) = value.split_once('.')?;
        Some(Self { verifier: PkceCodeVerifier::new(verifier.to_owned()), nonce: nonce.to_owned() })
    }
}

/// A client of the provider for one step of a sign-in.
pub(super) struct OidcFlow {
    http: ProviderClient,
    oauth: OauthClient,
    scopes: Vec<String>,
    userinfo_url: Option<String>,
}

impl OidcFlow {
    /// Looks up the provider's endpoints. The browser supplies `redirect_uri`, because only it knows the address of a
    /// reverse proxy. The provider accepts only registered URLs.
    pub(super) async fn discover(config: OidcSignInConfig, redirect_uri: String) -> Result<Self, ApiError> {
        let redirect_url = RedirectUrl::new(redirect_uri)
            .map_err(|error| ApiError::bad_request(format!("invalid redirect_uri: {error}")))?;

        let Provider { http, endpoints, .. } = Provider::get(&config.provider).await?;

        let methods = &endpoints.token_endpoint_auth_methods_supported;
        let accepts_basic_auth =
            methods.is_empty() || methods.iter().any(|method| method == "client_secret_basic");
        let mut oauth = OauthClient::<EndpointNotSet>::new(ClientId::new(config.client_id))
            .set_auth_type(if accepts_basic_auth { AuthType::BasicAuth } else { AuthType::RequestBody })
            .set_auth_uri(endpoints.authorization_endpoint)
            .set_token_uri(endpoints.token_endpoint)
            .set_redirect_uri(redirect_url);
        if let Some(secret) = config.client_secret {
            oauth = oauth.set_client_secret(ClientSecret::new(secret));
        }

        Ok(Self { http, oauth, scopes: config.scopes, userinfo_url: endpoints.userinfo_endpoint })
    }

    /// Returns the provider's sign-in page, and the secrets that [`Self::finish`] needs.
    pub(super) fn start(&self) -> (OidcRedirect, PendingSignIn) {
        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let nonce = generate_secret();

        let (url, state) = self
            .oauth
            .authorize_url(CsrfToken::new_random)
            .add_scopes(self.scopes.iter().cloned().map(Scope::new))
            .add_extra_param("nonce", &nonce)
            .set_pkce_challenge(challenge)
            .url();
        (OidcRedirect { url: url.into(), state: state.into_secret() }, PendingSignIn { verifier, nonce })
    }

    /// Exchanges an authorization code for the user's ID token and claims.
    pub(super) async fn finish(
        &self,
        code: String,
        pending: PendingSignIn,
    ) -> Result<OidcSignInResponse, ApiError> {
        let _permit = acquire_permit()?;
        let exchange =
            self.oauth.exchange_code(AuthorizationCode::new(code)).set_pkce_verifier(pending.verifier);
        let http = self.http.clone();
        let send = move |request| http.clone().send_oauth(request);
        let tokens = exchange.request_async(&send).await.map_err(|error| match error {
            RequestTokenError::ServerResponse(reason) => ApiError::new(
                StatusCode::FORBIDDEN,
                format!("the OIDC provider rejected the sign-in: {reason}"),
            ),
            RequestTokenError::Request(error) => provider_error(error),
            other => provider_error(other),
        })?;

        let id_token = tokens
            .id_token
            .ok_or_else(|| provider_error("the response has no ID token; add the scope openid"))?;
        let userinfo = self.fetch_userinfo(tokens.access_token.secret()).await;
        Ok(OidcSignInResponse { id_token, nonce: pending.nonce, userinfo })
    }

    /// Fetches the user's claims, with one retry. Some providers put the groups only there.
    async fn fetch_userinfo(&self, access_token: &str) -> Result<Value, UserInfoFailure> {
        let Some(url) = &self.userinfo_url else { return Ok(Value::Null) };

        let mut result = self.http.fetch_json(url, Some(access_token)).await;
        if result.as_ref().is_err_and(ProviderError::is_transient) {
            tokio::time::sleep(RETRY_DELAY).await;
            result = self.http.fetch_json(url, Some(access_token)).await;
        }

        result.map_err(|error| UserInfoFailure {
            message: error.to_string(),
            is_transient: error.is_transient(),
        })
    }
}

/// Limits the concurrent requests to the provider.
fn acquire_permit() -> Result<SemaphorePermit<'static>, ApiError> {
    static PERMITS: Semaphore = Semaphore::const_new(MAX_CONCURRENT_REQUESTS);

    let too_many =
        |_| ApiError::new(StatusCode::TOO_MANY_REQUESTS, "too many concurrent sign-ins; retry later");
    PERMITS.try_acquire().map_err(too_many)
}

fn provider_error(error: impl std::fmt::Display) -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        format!("the request to the OIDC provider failed: {error}"),
    )
}

//! Validates OpenID Connect tokens against the identity provider's keys, and maps their claims to the grants
//! in the access file.

mod grant;
mod sign_in;
#[cfg(test)]
mod tests;
mod verifier;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::Uri;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, Jwk, JwkSet};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use tricord_runtime::{LogLimiter, redact_url};

use self::grant::{OidcGrant, discard_unverified, explain_missing_claim};
use self::sign_in::SignInSection;
pub use self::sign_in::{OidcSignInConfig, OidcSignInResponse, UserInfoFailure};
use crate::error::{WebConfigError, invalid_config};
use crate::identity::{ClientIdentity, ClientName, needs_identity};
use crate::permissions::Permissions;
use crate::refresh::{RefreshCoalescer, RefreshFuture};
use crate::rejection::AuthRejection;
use crate::session::{OidcUser, Session, SessionCredential};

/// The tolerated clock skew, in seconds.
const LEEWAY_S: u64 = 60;
/// Minimum time between two log lines about rejected tokens.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// The claims that can name the user, in order of preference.
const NAME_CLAIMS: [&str; 3] = ["preferred_username", "email", "sub"];
/// The accepted signature algorithms. All of them are asymmetric.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// The `oidc` section of the access file.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OidcConfig {
    /// The required `iss` claim, which is also the base URL for key discovery.
    issuer: String,
    /// The required `aud` claim.
    audience: String,
    /// The JWKS URL, if it should not be discovered from the issuer.
    #[serde(default)]
    keys_url: Option<String>,
    /// A PEM file with the CA of the provider, which replaces the system's roots.
    #[serde(default)]
    ca_file: Option<PathBuf>,
    /// The client with which users sign in to the web UI.
    #[serde(default)]
    sign_in: Option<SignInSection>,
    grants: Vec<OidcGrant>,
}

/// The token validator for one identity provider.
#[derive(Debug)]
pub(crate) struct OidcValidator {
    config: OidcConfig,
    /// The permissions of each grant, in the order of the grants.
    permissions: Vec<Permissions>,
    keys: Arc<JwksCache>,
    rejection_log: LogLimiter,
}

#[derive(Debug, Default)]
struct JwksCache {
    cached: RwLock<Option<Arc<JwkSet>>>,
    refresher: RefreshCoalescer,
}

/// Fetches the key set (JWKS) of an identity provider as JSON.
pub type FetchKeysFn = Arc<dyn Fn(KeySource) -> RefreshFuture<Result<String, String>> + Send + Sync>;

/// The location of an identity provider's keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySource {
    /// The issuer URL. Its `/.well-known/openid-configuration` document contains the URL of the keys.
    pub issuer: String,
    /// The URL of the keys, if it is configured.
    pub keys_url: Option<String>,
    /// A PEM file with the CA of the provider, which replaces the system's roots.
    pub ca_file: Option<PathBuf>,
}

impl KeySource {
    /// Checks that `address` uses HTTPS, or HTTP to a loopback host. An attacker who could replace the keys
    /// in transit could impersonate any user.
    ///
    /// # Errors
    /// A message that explains why the address is rejected.
    pub fn check_url(address: &str) -> Result<(), WebConfigError> {
        let redacted = redact_url(address);
        let uri: Uri = address
            .parse()
            .map_err(|error| WebConfigError(format!("{redacted:?} is not a valid URL: {error}")))?;
        let is_loopback = matches!(uri.host(), Some("127.0.0.1" | "localhost" | "[::1]"));
        match uri.scheme_str() {
            Some("https") => Ok(()),
            Some("http") if is_loopback => Ok(()),
            _ => Err(WebConfigError(format!("{redacted:?} must start with https://"))),
        }
    }
}

impl OidcValidator {
    pub(crate) fn new(config: OidcConfig) -> Result<Self, WebConfigError> {
        for address in std::iter::once(&config.issuer).chain(&config.keys_url) {
            KeySource::check_url(address).map_err(|reason| WebConfigError(format!("oidc: {reason}")))?;
        }
        if config.audience.is_empty() || config.grants.is_empty() {
            return invalid_config(
                "oidc: audience and grants must not be empty, otherwise no token can be accepted",
            );
        }
        if config.ca_file.as_ref().is_some_and(|path| path.is_relative()) {
            return invalid_config("oidc: ca_file must be an absolute path");
        }
        if let Some(sign_in) = &config.sign_in {
            sign_in.validate()?;
        }

        verifier::install_provider();
        config.grants.iter().for_each(OidcGrant::warn_about_editable_claims);

        let permissions = config.grants.iter().map(OidcGrant::to_permissions).collect();
        let rejection_log = LogLimiter::new(REJECTION_LOG_INTERVAL);
        Ok(Self { config, permissions, keys: Arc::default(), rejection_log })
    }

    pub(crate) fn permissions(&self) -> impl Iterator<Item = &Permissions> {
        self.permissions.iter()
    }

    fn key_source(&self) -> KeySource {
        let config = &self.config;
        KeySource {
            issuer: config.issuer.clone(),
            keys_url: config.keys_url.clone(),
            ca_file: config.ca_file.clone(),
        }
    }

    /// Carries over the cached keys if their source is unchanged.
    pub(crate) fn inherit_state(&mut self, previous: &Self) {
        if self.key_source() == previous.key_source() {
            self.keys = Arc::clone(&previous.keys);
        }
    }

    /// Validates `token` and checks that one of its grants permits the request.
    pub(crate) async fn authorize(
        &self,
        token: &str,
        fetch: Option<&FetchKeysFn>,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        let claims = self.validate_token(token, &self.config.audience, fetch).await?;
        let user = self.user_from_claims(&claims);
        self.authorize_user(&user, request).map_err(|rejection| {
            match self.explain_missing_claims(&claims) {
                Some(cause) => AuthRejection::Forbidden(format!("{}; {cause}", rejection.message())),
                None => rejection,
            }
        })?;

        if needs_identity(request) && !user.claims.is_empty() {
            let mut session = Session::new(SessionCredential::Oidc(user), self.session_lifetime());
            session.expires_s = session.expires_s.min(claims["exp"].as_f64().unwrap_or_default() as i64);
            request.extensions_mut().insert(session);
        }
        Ok(())
    }

    fn user_from_claims(&self, claims: &Value) -> OidcUser {
        let grants = self.config.grants.iter().filter(|grant| grant.matches_claims(claims));
        OidcUser {
            issuer: self.config.issuer.clone(),
            name: NAME_CLAIMS.iter().find_map(|claim| claims.get(*claim)?.as_str()).map(str::to_owned),
            claims: grants
                .flat_map(OidcGrant::conditions)
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect(),
        }
    }

    /// Returns the claims that a grant needs and that the provider has not sent.
    fn explain_missing_claims(&self, claims: &Value) -> Option<String> {
        let mut missing = self.config.grants.iter().flat_map(|grant| grant.missing_claims(claims));
        missing.find_map(|name| explain_missing_claim(claims, name))
    }

    /// Checks that one of the current grants for the user's claims permits the request.
    pub(crate) fn authorize_user(&self, user: &OidcUser, request: &mut Request) -> Result<(), AuthRejection> {
        if user.issuer != self.config.issuer {
            return Err(AuthRejection::Unauthenticated);
        }

        let has_claim = |condition| user.claims.iter().any(|(name, value)| (name, value) == condition);
        let grants = self.config.grants.iter().zip(&self.permissions);
        let matching = grants.filter(|(grant, _)| grant.conditions().all(has_claim));
        let granted: Vec<&Permissions> = matching.map(|(_, permissions)| permissions).collect();

        ClientName::attach(request, user.name.as_deref());
        if needs_identity(request) {
            request.extensions_mut().insert(ClientIdentity::from_grants(user.name.as_deref(), granted));
            return Ok(());
        }

        let mut denial = None;
        // Each grant is checked separately, so that the rights of one never apply to the tenants of another.
        for permissions in &granted {
            match permissions.authorize(request) {
                Ok(()) => return Ok(()),
                Err(reason) => denial = denial.or(Some(reason)),
            }
        }
        if Permissions::combine_reads(&granted).authorize(request).is_ok() {
            return Ok(());
        }

        self.log_rejection(denial.as_deref().unwrap_or("no grant matches the claims"));
        Err(AuthRejection::Forbidden(
            denial.unwrap_or_else(|| "no OIDC grant matches the token's claims".to_owned()),
        ))
    }

    /// Logs why a token was rejected, at a limited rate. `reason` must not contain any part of the token.
    fn log_rejection(&self, reason: &str) {
        if let Some(suppressed) = self.rejection_log.should_log() {
            tracing::warn!(reason, suppressed, "OIDC token rejected");
        }
    }

    /// Validates a token and returns its trustworthy claims.
    async fn validate_token(
        &self,
        token: &str,
        audience: &str,
        fetch: Option<&FetchKeysFn>,
    ) -> Result<Value, AuthRejection> {
        let reject = |reason: &str| {
            self.log_rejection(reason);
            AuthRejection::Unauthenticated
        };
        let header = decode_header(token).map_err(|_| reject("malformed header"))?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(reject("unsupported signature algorithm (alg)"));
        }
        let keys = self.keys_for_id(header.kid.as_deref(), fetch).await?;
        let key = find_key(&keys, header.kid.as_deref()).ok_or_else(|| reject("unknown key ID (kid)"))?;
        let key = DecodingKey::from_jwk(key).map_err(|_| reject("the issuer's key is invalid"))?;
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.config.issuer]);
        validation.set_audience(&[audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.leeway = LEEWAY_S;
        validation.validate_nbf = true;
        let decoded = decode::<Value>(token, &key, &validation);
        let mut claims = decoded.map_err(|error| reject(rejection_reason(error.kind())))?.claims;

        discard_unverified(&mut claims);
        Ok(claims)
    }

    /// Returns the issuer's keys. Refreshes them first if the key `id` is missing, because it may be new.
    async fn keys_for_id(
        &self,
        id: Option<&str>,
        fetch: Option<&FetchKeysFn>,
    ) -> Result<Arc<JwkSet>, AuthRejection> {
        let cached = || self.keys.cached.read().clone();
        let with_key = || cached().filter(|keys| find_key(keys, id).is_some());
        if let Some(keys) = with_key() {
            return Ok(keys);
        }

        let fetch = fetch.ok_or(AuthRejection::Unverifiable)?;
        if !self.refresh_keys(|| with_key().is_some(), fetch).await {
            return Err(AuthRejection::Unverifiable);
        }
        cached().ok_or(AuthRejection::Unverifiable)
    }

    /// Fetches the keys, unless `has_key` finds that a concurrent refresh got the required key. Returns `false` if the
    /// fetch fails or a recent failure prevents it. The cached keys then stay in use.
    pub(crate) async fn refresh_keys(&self, has_key: impl Fn() -> bool, fetch: &FetchKeysFn) -> bool {
        let source = self.key_source();
        let refresh = async || match fetch(source).await.and_then(|text| parse_jwks(&text)) {
            Ok(set) => {
                *self.keys.cached.write() = Some(Arc::new(set));
                true
            }
            Err(error) => {
                let issuer = redact_url(&self.config.issuer);
                tracing::warn!(issuer, error, "cannot fetch keys from the OIDC provider");
                false
            }
        };

        self.keys.refresher.ensure_fresh(Instant::now(), has_key, refresh).await
    }
}

/// Describes a validation error. The library's own messages can quote parts of the token.
fn rejection_reason(error: &ErrorKind) -> &'static str {
    match error {
        ErrorKind::ExpiredSignature => "expired (exp)",
        ErrorKind::ImmatureSignature => "not valid yet (nbf)",
        ErrorKind::InvalidIssuer => "wrong issuer (iss)",
        ErrorKind::InvalidAudience => "wrong audience (aud)",
        ErrorKind::MissingRequiredClaim(_) => "missing exp, iss or aud claim",
        ErrorKind::InvalidClaimFormat(_) => "the start of validity (nbf) is not a number",
        ErrorKind::InvalidSignature => "invalid signature",
        ErrorKind::InvalidAlgorithm => "the signature algorithm (alg) does not match the key",
        _ => "malformed token",
    }
}

/// Parses a JWKS response. Skips keys of unknown types, which providers may publish for other purposes.
fn parse_jwks(text: &str) -> Result<JwkSet, String> {
    #[derive(Deserialize)]
    struct RawKeySet {
        keys: Vec<Value>,
    }

    let set: RawKeySet =
        serde_json::from_str(text).map_err(|error| format!("cannot parse the key set (JWKS): {error}"))?;
    let keys = set.keys.into_iter().filter_map(|key| serde_json::from_value::<Jwk>(key).ok());
    Ok(JwkSet { keys: keys.filter(|key| !matches!(key.algorithm, AlgorithmParameters::Other(_))).collect() })
}

/// Returns the key with the given ID. A token without a key ID matches only if the set has exactly one key.
fn find_key<'a>(keys: &'a JwkSet, id: Option<&str>) -> Option<&'a Jwk> {
    match (id, keys.keys.as_slice()) {
        (Some(id), _) => keys.find(id),
        (None, [only]) => Some(only),
        (None, _) => None,
    }
}

/// Returns whether a token has the format of a JWT.
pub(crate) fn is_jwt(token: &str) -> bool {
    token.starts_with("ey") && token.bytes().filter(|byte| *byte == b'.').count() == 2
}

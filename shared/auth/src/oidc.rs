//! Validates OpenID Connect tokens against the identity provider's keys, and maps their claims to the grants
//! in the access file.

mod sign_in;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::Uri;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use tricord_model::Permission;
use tricord_runtime::{LogLimiter, redact_url};

use self::sign_in::SignInSection;
pub use self::sign_in::{OidcSignInConfig, OidcSignInResponse};
use crate::error::{WebConfigError, invalid_config};
use crate::identity::{ClientIdentity, ClientName, needs_identity};
use crate::permissions::Permissions;
use crate::refresh::{RefreshCoalescer, RefreshFuture, spawn_background};
use crate::rejection::AuthRejection;
use crate::session::{OidcUser, SESSION_LIFETIME, Session, SessionCredential};

/// The age after which cached keys are refreshed.
const JWKS_TTL: Duration = Duration::from_secs(300);
/// The tolerated clock skew, in seconds.
const LEEWAY_S: u64 = 60;
/// Minimum time between two log lines about rejected tokens.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Claims that OAuth defines as space-separated lists. In any other claim a space is part of the value.
const SPACE_SEPARATED_CLAIMS: [&str; 2] = ["scope", "scp"];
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
    /// The client with which users sign in to the web UI.
    #[serde(default)]
    sign_in: Option<SignInSection>,
    grants: Vec<OidcGrant>,
}

/// The permissions for tokens that have a given claim value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct OidcGrant {
    /// The name of the claim. Dots select nested claims.
    claim: String,
    /// The value that the claim must equal or contain as an element.
    value: String,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Permission>,
}

/// The token validator for one identity provider.
#[derive(Debug)]
pub(crate) struct OidcValidator {
    config: Arc<OidcConfig>,
    /// The permissions of each grant, in the order of the grants.
    permissions: Vec<Permissions>,
    keys: Arc<JwksCache>,
    rejection_log: LogLimiter,
}

#[derive(Debug, Default)]
struct JwksCache {
    cached: RwLock<Option<(Instant, Arc<JwkSet>)>>,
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
        if let Some(sign_in) = &config.sign_in {
            sign_in.validate()?;
        }

        let to_permissions =
            |grant: &OidcGrant| Permissions::new(grant.tenants.clone(), grant.rights.clone());
        let permissions = config.grants.iter().map(to_permissions).collect();
        let rejection_log = LogLimiter::new(REJECTION_LOG_INTERVAL);
        Ok(Self { config: Arc::new(config), permissions, keys: Arc::default(), rejection_log })
    }

    pub(crate) fn permissions(&self) -> impl Iterator<Item = &Permissions> {
        self.permissions.iter()
    }

    /// Carries over the cached keys if the issuer and the key URL are unchanged.
    pub(crate) fn inherit_state(&mut self, previous: &Self) {
        let key_source = |oidc: &Self| (oidc.config.issuer.clone(), oidc.config.keys_url.clone());
        if key_source(self) == key_source(previous) {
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
        self.authorize_user(&user, request)?;

        if needs_identity(request) && !user.claims.is_empty() {
            let mut session = Session::new(SessionCredential::Oidc(user), SESSION_LIFETIME);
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
            claims: grants.map(|grant| (grant.claim.clone(), grant.value.clone())).collect(),
        }
    }

    /// Checks that one of the current grants for the user's claims permits the request.
    pub(crate) fn authorize_user(&self, user: &OidcUser, request: &mut Request) -> Result<(), AuthRejection> {
        if user.issuer != self.config.issuer {
            return Err(AuthRejection::Unauthenticated);
        }

        let has_claim = |grant: &OidcGrant| {
            user.claims.iter().any(|(claim, value)| *claim == grant.claim && *value == grant.value)
        };
        let grants = self.config.grants.iter().zip(&self.permissions).filter(|(grant, _)| has_claim(grant));

        ClientName::attach(request, user.name.as_deref());
        if needs_identity(request) {
            let permissions = grants.map(|(_, permissions)| permissions);
            request.extensions_mut().insert(ClientIdentity::from_grants(user.name.as_deref(), permissions));
            return Ok(());
        }

        let mut denial = None;
        // Each grant is checked separately, so that the rights of one never apply to the tenants of another.
        for (_, permissions) in grants {
            match permissions.authorize(request) {
                Ok(()) => return Ok(()),
                Err(reason) => denial = denial.or(Some(reason)),
            }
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

    /// Validates a token and returns its claims.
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
        decoded.map(|token| token.claims).map_err(|error| reject(rejection_reason(error.kind())))
    }

    /// Returns the issuer's keys. Refreshes them first if the key `id` is missing, because it may be new.
    async fn keys_for_id(
        &self,
        id: Option<&str>,
        fetch: Option<&FetchKeysFn>,
    ) -> Result<Arc<JwkSet>, AuthRejection> {
        let now = Instant::now();
        let cached = || self.keys.cached.read().clone();
        if let Some((fetched_at, keys)) = cached().filter(|(_, keys)| find_key(keys, id).is_some()) {
            if let Some(fetch) = fetch.filter(|_| fetched_at.elapsed() > JWKS_TTL) {
                let (config_and_cache, fetch) = (self.config_and_cache(), Arc::clone(fetch));
                // The cached keys stay in use during the refresh, and also if the issuer is unreachable.
                spawn_background(async move {
                    refresh_keys(&config_and_cache, now, || false, &fetch).await;
                });
            }
            return Ok(keys);
        }
        let fetch = fetch.ok_or(AuthRejection::Unverifiable)?;
        let has_key = || cached().is_some_and(|(_, keys)| find_key(&keys, id).is_some());
        if !refresh_keys(&self.config_and_cache(), now, has_key, fetch).await {
            return Err(AuthRejection::Unverifiable);
        }
        cached().map(|(_, keys)| keys).ok_or(AuthRejection::Unverifiable)
    }

    fn config_and_cache(&self) -> (Arc<OidcConfig>, Arc<JwksCache>) {
        (Arc::clone(&self.config), Arc::clone(&self.keys))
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
        ErrorKind::InvalidSignature => "invalid signature",
        ErrorKind::InvalidAlgorithm => "the signature algorithm (alg) does not match the key",
        _ => "malformed token",
    }
}

/// Fetches the keys, unless they were fetched after `since` or `has_key` finds the required key. Returns
/// `false` if the fetch fails or a recent failure prevents it.
async fn refresh_keys(
    (config, keys): &(Arc<OidcConfig>, Arc<JwksCache>),
    since: Instant,
    has_key: impl Fn() -> bool,
    fetch: &FetchKeysFn,
) -> bool {
    let source = KeySource { issuer: config.issuer.clone(), keys_url: config.keys_url.clone() };
    let refresh = async || {
        let started_at = Instant::now();
        match fetch(source).await.and_then(|text| parse_jwks(&text)) {
            Ok(set) => {
                *keys.cached.write() = Some((started_at, Arc::new(set)));
                true
            }
            Err(error) => {
                let issuer = redact_url(&config.issuer);
                tracing::warn!(issuer, error, "cannot fetch keys from the OIDC provider");
                false
            }
        }
    };
    keys.refresher.ensure_fresh(since, has_key, refresh).await
}

/// Parses a JWKS response. Skips keys of unknown types, which providers may publish for other purposes.
fn parse_jwks(text: &str) -> Result<JwkSet, String> {
    #[derive(Deserialize)]
    struct RawKeySet {
        keys: Vec<Value>,
    }

    let set: RawKeySet =
        serde_json::from_str(text).map_err(|error| format!("cannot parse the key set (JWKS): {error}"))?;
    Ok(JwkSet { keys: set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect() })
}

/// Returns the key with the given ID. A token without a key ID matches only if the set has exactly one key.
fn find_key<'a>(keys: &'a JwkSet, id: Option<&str>) -> Option<&'a jsonwebtoken::jwk::Jwk> {
    match (id, keys.keys.as_slice()) {
        (Some(id), _) => keys.find(id),
        (None, [only]) => Some(only),
        (None, _) => None,
    }
}

impl OidcGrant {
    fn matches_claims(&self, claims: &Value) -> bool {
        // The name itself may contain dots, for example if it is a URL.
        let direct = claims.get(&self.claim);
        let nested = || self.claim.split('.').try_fold(claims, |inner, name| inner.get(name));
        match direct.or_else(nested) {
            Some(Value::String(text)) => {
                let is_list = SPACE_SEPARATED_CLAIMS.contains(&self.claim.as_str());
                *text == self.value || is_list && text.split(' ').any(|word| word == self.value)
            }
            Some(Value::Array(elements)) => {
                elements.iter().any(|element| element.as_str() == Some(&self.value))
            }
            _ => false,
        }
    }
}

/// Returns whether a token has the format of a JWT.
pub(crate) fn is_jwt(token: &str) -> bool {
    token.starts_with("ey") && token.bytes().filter(|byte| *byte == b'.').count() == 2
}

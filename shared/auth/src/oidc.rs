//! Validates OpenID Connect tokens against the identity provider's keys, and maps their claims to the grants
//! in the access file.

mod sign_in;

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

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

    use axum::body::Body;
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use jsonwebtoken::{EncodingKey, Header, encode};
    use serde_json::json;
    use tricord_runtime::now_ms;

    use super::*;
    use crate::route::{RouteAccess, test_request};

    struct FakeIssuer {
        key: rcgen::KeyPair,
        id: &'static str,
    }

    impl FakeIssuer {
        fn new(id: &'static str) -> Self {
            Self { key: rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(), id }
        }

        fn keys(&self) -> String {
            let point = self.key.public_key_raw();
            let [x, y] = [&point[1..33], &point[33..65]].map(|part| URL_SAFE_NO_PAD.encode(part));
            json!({"keys": [{"kty": "EC", "crv": "P-256", "alg": "ES256", "use": "sig", "kid": self.id, "x": x, "y": y}]})
                .to_string()
        }

        fn token(&self, change: impl FnOnce(&mut Value)) -> String {
            let mut claims = json!({
                "iss": "https://id.example", "aud": ["tricord"], "exp": now_ms() / 1000 + 600, "groups": ["shop", "guests"],
                "realm_access": {"roles": ["sre"]},
            });
            change(&mut claims);
            let header = Header { kid: Some(self.id.to_owned()), ..Header::new(Algorithm::ES256) };
            encode(&header, &claims, &EncodingKey::from_ec_der(&self.key.serialize_der())).unwrap()
        }
    }

    fn oidc() -> OidcValidator {
        let config = "issuer: https://id.example\naudience: tricord\nsign_in: {client_id: ui}\ngrants:\n  \
            - {claim: groups, value: shop, tenants: [shop], rights: [read, write]}\n  \
            - {claim: realm_access.roles, value: sre, tenants: ['*'], rights: [read]}";
        OidcValidator::new(serde_yaml_ng::from_str(config).unwrap()).unwrap()
    }

    async fn authorize(
        oidc: &OidcValidator,
        token: &str,
        fetch: &FetchKeysFn,
        required: RouteAccess,
        tenant: &str,
    ) -> Result<(), AuthRejection> {
        let request = test_request(required).header("X-Scope-OrgID", tenant).body(Body::empty()).unwrap();
        oidc.authorize(token, Some(fetch), &mut { request }).await
    }

    #[test]
    fn key_urls_require_https_or_loopback() {
        for address in
            ["https://id.example/keys", "http://127.0.0.1:8080", "http://localhost/a", "http://[::1]:1/"]
        {
            assert_eq!(KeySource::check_url(address), Ok(()));
        }
        for address in
            ["http://id.example", "http://localhost.example", "http://127.0.0.1@id.example/", "id.example"]
        {
            assert!(KeySource::check_url(address).is_err(), "{address}");
        }
    }

    #[test]
    fn errors_redact_url_passwords() {
        for address in ["http://ops:secret@id.example", "https://ops:secret@id example"] {
            assert!(!KeySource::check_url(address).unwrap_err().0.contains("secret"), "{address}");
        }
    }

    #[test]
    fn only_scope_claims_are_split_at_spaces() {
        for (claim, value, text, expected) in [
            ("groups", "sre", "former sre staff", false),
            ("groups", "sre", "sre", true),
            ("groups", "site reliability", "site reliability", true),
            ("scope", "metrics", "openid metrics", true),
            ("scp", "metrics", "metrics openid", true),
            ("scope", "metrics", "openid metrics:read", false),
        ] {
            let (tenants, rights) = (BTreeSet::new(), BTreeSet::new());
            let grant = OidcGrant { claim: claim.to_owned(), value: value.to_owned(), tenants, rights };
            assert_eq!(grant.matches_claims(&json!({ claim: text })), expected, "{claim}: {text}");
        }
    }

    #[test]
    fn skips_unknown_key_types() {
        let mut keys: Value = serde_json::from_str(&FakeIssuer::new("one").keys()).unwrap();
        keys["keys"]
            .as_array_mut()
            .unwrap()
            .insert(0, json!({"kty": "AKP", "kid": "new", "alg": "ML-DSA-44", "pub": ""}));
        assert!(find_key(&parse_jwks(&keys.to_string()).unwrap(), Some("one")).is_some());
        assert!(parse_jwks("{}").is_err());
    }

    #[tokio::test]
    async fn grants_apply_only_to_their_tenants() {
        let (issuer, oidc) = (FakeIssuer::new("one"), oidc());
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));
        let token = issuer.token(|_| {});
        assert!(is_jwt(&token));
        let authorize = async |required: RouteAccess, tenant: &str| {
            authorize(&oidc, &token, &fetch, required, tenant).await.is_ok()
        };
        assert!(authorize(RouteAccess::Write, "shop").await && authorize(RouteAccess::Read, "other").await);
        assert!(
            !authorize(RouteAccess::Write, "other").await,
            "read access to all tenants must not extend write access"
        );
    }

    #[tokio::test]
    async fn identity_combines_the_matching_grants() {
        let (issuer, oidc) = (FakeIssuer::new("one"), oidc());
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));
        let token = issuer.token(|claims| claims["email"] = "ann@id.example".into());
        let mut request = test_request(RouteAccess::Identity).body(Body::empty()).unwrap();
        oidc.authorize(&token, Some(&fetch), &mut request).await.unwrap();
        let expected = ClientIdentity {
            name: Some("ann@id.example".to_owned()),
            is_authenticated: true,
            tenants: BTreeSet::from(["shop".to_owned()]),
            has_all_tenants: true,
            can_list_tenants: true,
            rights: BTreeSet::from([Permission::Read, Permission::Write]),
        };
        assert_eq!(request.extensions().get::<ClientIdentity>(), Some(&expected));
    }

    #[tokio::test]
    async fn rejects_invalid_tokens() {
        let (issuer, impostor, oidc) = (FakeIssuer::new("one"), FakeIssuer::new("one"), oidc());
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));
        let past = now_ms() / 1000 - 600;
        for (reason, token) in [
            ("signed with another key", impostor.token(|_| {})),
            ("expired", issuer.token(|claims| claims["exp"] = past.into())),
            ("no expiry", issuer.token(|claims| drop(claims.as_object_mut().unwrap().remove("exp")))),
            ("not valid yet", issuer.token(|claims| claims["nbf"] = (past + 1200).into())),
            ("another issuer", issuer.token(|claims| claims["iss"] = "https://other.example".into())),
            ("another audience", issuer.token(|claims| claims["aud"] = "other".into())),
            ("truncated", issuer.token(|_| {})[..80].to_owned()),
        ] {
            let result = authorize(&oidc, &token, &fetch, RouteAccess::Read, "shop").await;
            assert!(matches!(result, Err(AuthRejection::Unauthenticated)), "{reason}: {result:?}");
        }
        let without_grant = issuer.token(|claims| claims["groups"] = json!([]));
        let result = authorize(&oidc, &without_grant, &fetch, RouteAccess::Write, "shop").await;
        assert!(matches!(result, Err(AuthRejection::Forbidden(_))), "{result:?}");
    }

    #[tokio::test]
    async fn sign_in_checks_the_client_the_nonce_and_the_subject() {
        let issuer = FakeIssuer::new("one");
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));

        // Returns the number of claims that matched a grant.
        let sign_in = async |claim: &str, value: &str, userinfo: Value| {
            let id_token = issuer.token(|claims| {
                *claims = json!({"iss": claims["iss"], "exp": claims["exp"], "aud": "ui", "sub": "1", "nonce": "n"});
                claims[claim] = value.into();
            });
            let response = OidcSignInResponse { id_token, nonce: "n".to_owned(), userinfo };
            match oidc().verify_sign_in(&response, Some(&fetch)).await.ok()?.credential {
                SessionCredential::Oidc(user) => Some(user.claims.len()),
                _ => None,
            }
        };

        let groups = |subject: &str| json!({"sub": subject, "groups": ["shop"]});
        assert_eq!(sign_in("groups", "shop", Value::Null).await, Some(1));
        assert_eq!(sign_in("azp", "ui", groups("1")).await, Some(1));
        assert_eq!(sign_in("azp", "ui", groups("2")).await, None);
        assert_eq!(sign_in("groups", "guests", Value::Null).await, None);
        for claim in ["aud", "azp", "nonce", "iss"] {
            assert_eq!(sign_in(claim, "tricord", groups("1")).await, None, "{claim}");
        }
    }

    #[tokio::test]
    async fn handles_issuer_outage_and_key_rotation() {
        let (old, new, mut oidc) = (FakeIssuer::new("old"), FakeIssuer::new("new"), oidc());
        oidc.keys =
            Arc::new(JwksCache { refresher: RefreshCoalescer::without_backoff(), ..JwksCache::default() });
        let (is_down, is_rotated, fetches) = (
            Arc::new(AtomicBool::new(true)),
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let keys = [old.keys(), new.keys()];
        let (down, rotated, count) = (is_down.clone(), is_rotated.clone(), fetches.clone());
        let fetch: FetchKeysFn = Arc::new(move |source: KeySource| {
            assert_eq!(source.issuer, "https://id.example");
            count.fetch_add(1, Ordering::SeqCst);
            let response = match down.load(Ordering::SeqCst) {
                true => Err("unreachable".to_owned()),
                false => Ok(keys[usize::from(rotated.load(Ordering::SeqCst))].clone()),
            };
            Box::pin(std::future::ready(response))
        });
        let query = async |token: &str| authorize(&oidc, token, &fetch, RouteAccess::Read, "shop").await;
        let (first, second) = (old.token(|_| {}), new.token(|_| {}));
        assert!(matches!(query(&first).await, Err(AuthRejection::Unverifiable)));
        is_down.store(false, Ordering::SeqCst);
        assert!(query(&first).await.is_ok());
        // The issuer rotates its key, and the next token has the new key ID.
        is_rotated.store(true, Ordering::SeqCst);
        assert!(query(&second).await.is_ok());
        assert!(fetches.load(Ordering::SeqCst) <= 3);
    }
}

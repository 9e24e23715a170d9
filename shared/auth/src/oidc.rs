//! Validates OpenID Connect tokens against the identity provider's keys, and maps their claims to the grants
//! in the access file.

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
use tricord_model::Right;
use tricord_runtime::{LogLimiter, redact_url};

use crate::error::{WebConfigError, wrong};
use crate::permissions::Permissions;
use crate::refresh::{RefreshFuture, Refresher, spawn_background};
use crate::rejection::AuthRejection;

/// The age after which cached keys are refreshed.
const JWKS_TTL: Duration = Duration::from_secs(300);
/// The tolerated clock skew, in seconds.
const LEEWAY_S: u64 = 60;
/// Minimum time between two log lines about rejected tokens.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Claims that OAuth defines as space-separated lists. In any other claim a space is part of the value.
const SPACE_SEPARATED_CLAIMS: [&str; 2] = ["scope", "scp"];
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
    grants: Vec<Grant>,
}

/// The permissions for tokens that have a given claim value.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
struct Grant {
    /// The name of the claim. Dots select nested claims.
    claim: String,
    /// The value that the claim must equal or contain as an element.
    value: String,
    tenants: BTreeSet<String>,
    rights: BTreeSet<Right>,
}

/// The token validator for one identity provider.
#[derive(Debug)]
pub(crate) struct Oidc {
    config: Arc<OidcConfig>,
    /// The permissions of each grant, in the order of the grants.
    allowed: Vec<Permissions>,
    keys: Arc<Keys>,
    rejection_log: LogLimiter,
}

#[derive(Debug, Default)]
struct Keys {
    known: RwLock<Option<(Instant, Arc<JwkSet>)>>,
    renewal: Refresher,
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
    pub fn check(address: &str) -> Result<(), String> {
        let shown = redact_url(address);
        let uri: Uri = address.parse().map_err(|error| format!("{shown:?} is no address: {error}"))?;
        let is_near = matches!(uri.host(), Some("127.0.0.1" | "localhost" | "[::1]"));
        match uri.scheme_str() {
            Some("https") => Ok(()),
            Some("http") if is_near => Ok(()),
            _ => Err(format!("{shown:?} does not begin with https://")),
        }
    }
}

impl Oidc {
    pub(crate) fn new(config: OidcConfig) -> Result<Self, WebConfigError> {
        for address in std::iter::once(&config.issuer).chain(&config.keys_url) {
            KeySource::check(address).map_err(|why| WebConfigError(format!("oidc: {why}")))?;
        }
        if config.audience.is_empty() || config.grants.is_empty() {
            return wrong("oidc: it needs an audience and grants: without them nobody could come in");
        }
        let allowed = |grant: &Grant| Permissions::new(grant.tenants.clone(), grant.rights.clone());
        let allowed = config.grants.iter().map(allowed).collect();
        let rejection_log = LogLimiter::new(REJECTION_LOG_INTERVAL);
        Ok(Self { config: Arc::new(config), allowed, keys: Arc::default(), rejection_log })
    }

    pub(crate) fn allowed(&self) -> impl Iterator<Item = &Permissions> {
        self.allowed.iter()
    }

    /// Carries over the cached keys if the issuer and the key URL are unchanged.
    pub(crate) fn after(&mut self, former: &Self) {
        let of = |oidc: &Self| (oidc.config.issuer.clone(), oidc.config.keys_url.clone());
        if of(self) == of(former) {
            self.keys = Arc::clone(&former.keys);
        }
    }

    /// Validates `token` and checks that one of its grants permits the request.
    pub(crate) async fn admit(
        &self,
        token: &str,
        fetch: Option<&FetchKeysFn>,
        request: &mut Request,
    ) -> Result<(), AuthRejection> {
        let claims = self.claims(token, fetch).await?;
        let grants = self.config.grants.iter().zip(&self.allowed).filter(|(grant, _)| grant.fits(&claims));
        let mut refused = None;
        // Each grant is checked separately, so that the rights of one never apply to the tenants of another.
        for (_, allowed) in grants {
            match allowed.admit(request) {
                Ok(()) => return Ok(()),
                Err(why) => refused = refused.or(Some(why)),
            }
        }
        self.log_rejection(refused.as_deref().unwrap_or("no grant matches the claims"));
        Err(AuthRejection::Forbidden(
            refused.unwrap_or_else(|| "no grant of this server is for your token".to_owned()),
        ))
    }

    /// Logs why a token was rejected, at a limited rate. `reason` must not contain any part of the token.
    fn log_rejection(&self, reason: &str) {
        if let Some(suppressed) = self.rejection_log.should_log() {
            tracing::warn!(reason, suppressed, "OIDC token rejected");
        }
    }

    /// Validates a token and returns its claims.
    async fn claims(&self, token: &str, fetch: Option<&FetchKeysFn>) -> Result<Value, AuthRejection> {
        let reject = |reason: &str| {
            self.log_rejection(reason);
            AuthRejection::Unknown
        };
        let header = decode_header(token).map_err(|_| reject("malformed header"))?;
        if !ALGORITHMS.contains(&header.alg) {
            return Err(reject("unsupported signature algorithm (alg)"));
        }
        let keys = self.keys_with(header.kid.as_deref(), fetch).await?;
        let key = find(&keys, header.kid.as_deref()).ok_or_else(|| reject("unknown key ID (kid)"))?;
        let key = DecodingKey::from_jwk(key).map_err(|_| reject("the issuer's key is invalid"))?;
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.config.issuer]);
        validation.set_audience(&[&self.config.audience]);
        validation.set_required_spec_claims(&["exp", "iss", "aud"]);
        validation.leeway = LEEWAY_S;
        validation.validate_nbf = true;
        let decoded = decode::<Value>(token, &key, &validation);
        decoded.map(|token| token.claims).map_err(|error| reject(rejection_reason(error.kind())))
    }

    /// Returns the issuer's keys. Refreshes them first if the key `id` is missing, because it may be new.
    async fn keys_with(
        &self,
        id: Option<&str>,
        fetch: Option<&FetchKeysFn>,
    ) -> Result<Arc<JwkSet>, AuthRejection> {
        let now = Instant::now();
        let known = || self.keys.known.read().clone();
        if let Some((at, keys)) = known().filter(|(_, keys)| find(keys, id).is_some()) {
            if let Some(fetch) = fetch.filter(|_| at.elapsed() > JWKS_TTL) {
                let (own, fetch) = (self.clone_parts(), Arc::clone(fetch));
                // The cached keys stay in use during the refresh, and also if the issuer is unreachable.
                spawn_background(async move {
                    renew(&own, now, || false, &fetch).await;
                });
            }
            return Ok(keys);
        }
        let fetch = fetch.ok_or(AuthRejection::Unverifiable)?;
        let is_there = || known().is_some_and(|(_, keys)| find(&keys, id).is_some());
        if !renew(&self.clone_parts(), now, is_there, fetch).await {
            return Err(AuthRejection::Unverifiable);
        }
        known().map(|(_, keys)| keys).ok_or(AuthRejection::Unverifiable)
    }

    fn clone_parts(&self) -> (Arc<OidcConfig>, Arc<Keys>) {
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

/// Fetches the keys, unless they were fetched after `since` or `is_there` finds the required key.
async fn renew(
    (config, keys): &(Arc<OidcConfig>, Arc<Keys>),
    since: Instant,
    is_there: impl Fn() -> bool,
    fetch: &FetchKeysFn,
) -> bool {
    let source = KeySource { issuer: config.issuer.clone(), keys_url: config.keys_url.clone() };
    let ask = async || {
        let began = Instant::now();
        match fetch(source).await.and_then(|text| read(&text)) {
            Ok(set) => {
                *keys.known.write() = Some((began, Arc::new(set)));
                true
            }
            Err(error) => {
                let issuer = redact_url(&config.issuer);
                tracing::warn!(issuer, error, "the identity provider gives no keys");
                false
            }
        }
    };
    keys.renewal.since(since, is_there, ask).await
}

/// Parses a JWKS response. Skips keys of unknown types, which providers may publish for other purposes.
fn read(text: &str) -> Result<JwkSet, String> {
    #[derive(Deserialize)]
    struct Set {
        keys: Vec<Value>,
    }

    let set: Set = serde_json::from_str(text).map_err(|error| format!("its keys cannot be read: {error}"))?;
    Ok(JwkSet { keys: set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect() })
}

/// Returns the key with the given ID. A token without a key ID matches only if the set has exactly one key.
fn find<'a>(keys: &'a JwkSet, id: Option<&str>) -> Option<&'a jsonwebtoken::jwk::Jwk> {
    match (id, keys.keys.as_slice()) {
        (Some(id), _) => keys.find(id),
        (None, [only]) => Some(only),
        (None, _) => None,
    }
}

impl Grant {
    fn fits(&self, claims: &Value) -> bool {
        // The name itself may contain dots, for example if it is a URL.
        let direct = claims.get(&self.claim);
        let within = || self.claim.split('.').try_fold(claims, |inner, name| inner.get(name));
        match direct.or_else(within) {
            Some(Value::String(text)) => {
                let is_list = SPACE_SEPARATED_CLAIMS.contains(&self.claim.as_str());
                *text == self.value || is_list && text.split(' ').any(|word| word == self.value)
            }
            Some(Value::Array(all)) => all.iter().any(|one| one.as_str() == Some(&self.value)),
            _ => false,
        }
    }
}

/// Returns whether a token has the format of a JWT.
pub(crate) fn is_signed(token: &str) -> bool {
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

    struct Issuer {
        key: rcgen::KeyPair,
        id: &'static str,
    }

    impl Issuer {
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

    fn oidc() -> Oidc {
        let config = "issuer: https://id.example\naudience: tricord\ngrants:\n  \
            - {claim: groups, value: shop, tenants: [shop], rights: [read, write]}\n  \
            - {claim: realm_access.roles, value: sre, tenants: ['*'], rights: [read]}";
        Oidc::new(serde_yaml_ng::from_str(config).unwrap()).unwrap()
    }

    async fn admit(
        oidc: &Oidc,
        token: &str,
        fetch: &FetchKeysFn,
        path: &str,
        tenant: &str,
    ) -> Result<(), AuthRejection> {
        let request = Request::post(path).header("X-Scope-OrgID", tenant).body(Body::empty()).unwrap();
        oidc.admit(token, Some(fetch), &mut { request }).await
    }

    #[test]
    fn keys_come_from_where_nobody_can_change_them() {
        for address in
            ["https://id.example/keys", "http://127.0.0.1:8080", "http://localhost/a", "http://[::1]:1/"]
        {
            assert_eq!(KeySource::check(address), Ok(()));
        }
        for address in
            ["http://id.example", "http://localhost.example", "http://127.0.0.1@id.example/", "id.example"]
        {
            assert!(KeySource::check(address).is_err(), "{address}");
        }
    }

    #[test]
    fn errors_do_not_show_the_password_of_a_url() {
        for address in ["http://ops:secret@id.example", "https://ops:secret@id example"] {
            assert!(!KeySource::check(address).unwrap_err().contains("secret"), "{address}");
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
            let grant = Grant { claim: claim.to_owned(), value: value.to_owned(), tenants, rights };
            assert_eq!(grant.fits(&json!({ claim: text })), expected, "{claim}: {text}");
        }
    }

    #[test]
    fn keys_of_other_kinds_are_left_out() {
        let mut keys: Value = serde_json::from_str(&Issuer::new("one").keys()).unwrap();
        keys["keys"]
            .as_array_mut()
            .unwrap()
            .insert(0, json!({"kty": "AKP", "kid": "new", "alg": "ML-DSA-44", "pub": ""}));
        assert!(find(&read(&keys.to_string()).unwrap(), Some("one")).is_some());
        assert!(read("{}").is_err());
    }

    #[tokio::test]
    async fn grants_hold_each_for_its_own_tenants() {
        let (issuer, oidc) = (Issuer::new("one"), oidc());
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));
        let token = issuer.token(|_| {});
        assert!(is_signed(&token));
        let admit = async |path: &str, tenant: &str| admit(&oidc, &token, &fetch, path, tenant).await.is_ok();
        assert!(admit("/v1/traces", "shop").await && admit("/api/v1/query", "other").await);
        assert!(!admit("/v1/traces", "other").await, "who reads everything writes for the shop alone");
    }

    #[tokio::test]
    async fn a_token_must_be_right_in_everything() {
        let (issuer, stranger, oidc) = (Issuer::new("one"), Issuer::new("one"), oidc());
        let keys = issuer.keys();
        let fetch: FetchKeysFn = Arc::new(move |_| Box::pin(std::future::ready(Ok(keys.clone()))));
        let past = now_ms() / 1000 - 600;
        for (why, token) in [
            ("another key", stranger.token(|_| {})),
            ("it has ended", issuer.token(|claims| claims["exp"] = past.into())),
            ("it never ends", issuer.token(|claims| drop(claims.as_object_mut().unwrap().remove("exp")))),
            ("it has not begun", issuer.token(|claims| claims["nbf"] = (past + 1200).into())),
            ("another issuer", issuer.token(|claims| claims["iss"] = "https://other.example".into())),
            ("for somebody else", issuer.token(|claims| claims["aud"] = "other".into())),
            ("cut", issuer.token(|_| {})[..80].to_owned()),
        ] {
            let refused = admit(&oidc, &token, &fetch, "/api/v1/query", "shop").await;
            assert!(matches!(refused, Err(AuthRejection::Unknown)), "{why}: {refused:?}");
        }
        let nobody = issuer.token(|claims| claims["groups"] = json!([]));
        let nobody = admit(&oidc, &nobody, &fetch, "/v1/traces", "shop").await;
        assert!(matches!(nobody, Err(AuthRejection::Forbidden(_))), "{nobody:?}");
    }

    #[tokio::test]
    async fn nobody_is_refused_while_keys_are_not_known() {
        let (old, new, mut oidc) = (Issuer::new("old"), Issuer::new("new"), oidc());
        oidc.keys = Arc::new(Keys { renewal: Refresher::without_backoff(), ..Keys::default() });
        let (is_away, is_new, asked) = (
            Arc::new(AtomicBool::new(true)),
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let keys = [old.keys(), new.keys()];
        let (away, changed, count) = (is_away.clone(), is_new.clone(), asked.clone());
        let fetch: FetchKeysFn = Arc::new(move |source: KeySource| {
            assert_eq!(source.issuer, "https://id.example");
            count.fetch_add(1, Ordering::SeqCst);
            let answer = match away.load(Ordering::SeqCst) {
                true => Err("away".to_owned()),
                false => Ok(keys[usize::from(changed.load(Ordering::SeqCst))].clone()),
            };
            Box::pin(std::future::ready(answer))
        });
        let ask = async |token: &str| admit(&oidc, token, &fetch, "/api/v1/query", "shop").await;
        let (first, second) = (old.token(|_| {}), new.token(|_| {}));
        assert!(matches!(ask(&first).await, Err(AuthRejection::Unverifiable)));
        is_away.store(false, Ordering::SeqCst);
        assert!(ask(&first).await.is_ok());
        // The issuer rotates its key, and the next token has the new key ID.
        is_new.store(true, Ordering::SeqCst);
        assert!(ask(&second).await.is_ok());
        assert!(asked.load(Ordering::SeqCst) <= 3);
    }
}

//! Tests of token validation against a fake identity provider.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::json;
use tricord_model::Permission;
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

        let header = json!({"typ": "JWT", "alg": "ES256", "kid": self.id});
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let random = SystemRandom::new();
        let key =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, self.key.serialized_der(), &random);
        let signature = key.unwrap().sign(&random, message.as_bytes()).unwrap();
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn oidc() -> OidcValidator {
    let config = "issuer: https://id.example\naudience: tricord\nsign_in: {client_id: ui}\ngrants:\n  \
        - {claim: groups, value: shop, tenants: [shop], rights: [read, write]}\n  \
        - {claim: realm_access.roles, value: sre, tenants: ['*'], rights: [read]}";
    OidcValidator::new(tricord_yaml::from_str(config).unwrap()).unwrap()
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
fn skips_unknown_key_types() {
    let mut keys: Value = serde_json::from_str(&FakeIssuer::new("one").keys()).unwrap();
    keys["keys"]
        .as_array_mut()
        .unwrap()
        .insert(0, json!({"kty": "AKP", "kid": "new", "alg": "ML-DSA-44", "pub": ""}));
    assert!(find_key(&parse_jwks(&keys.to_string()).unwrap(), Some("one")).is_some());
    assert!(find_key(&parse_jwks(&keys.to_string()).unwrap(), None).is_some());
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
        ("not valid yet, as text", issuer.token(|claims| claims["nbf"] = (past + 1200).to_string().into())),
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
            *claims =
                json!({"iss": claims["iss"], "exp": claims["exp"], "aud": "ui", "sub": "1", "nonce": "n"});
            claims[claim] = value.into();
        });
        let response = OidcSignInResponse { id_token, nonce: "n".to_owned(), userinfo: Ok(userinfo) };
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
    let (is_down, is_rotated, fetches) =
        (Arc::new(AtomicBool::new(true)), Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let keys = [old.keys(), new.keys()];
    let (down, rotated, count) = (is_down.clone(), is_rotated.clone(), fetches.clone());
    let fetch: FetchKeysFn = Arc::new(move |source: KeySource| {
        assert_eq!(source.issuer, "https://id.example");
        count.fetch_add(1, Ordering::SeqCst);
        let response = if down.load(Ordering::SeqCst) {
            Err("unreachable".to_owned())
        } else {
            Ok(keys[usize::from(rotated.load(Ordering::SeqCst))].clone())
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

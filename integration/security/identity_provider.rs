//! A mock OIDC provider, and a server that trusts it.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use anyhow::{Context, Result};
use axum::http::{StatusCode, Uri};
use axum::{Json, Router};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use tempfile::TempDir;
use tricord_auth::Authenticator;
use tricord_runtime::{Shutdown, now_ms};
use tricord_testkit::{SingleProcess, http_client_builder};

use super::browsers::send;
use super::sessions::UI_HEADER;
use crate::BINARY;

/// The next responses for each path. The last one is repeated, and null stands for status 503.
type ResponseQueues = Mutex<HashMap<&'static str, VecDeque<Value>>>;

pub(super) struct MockProvider {
    pub(super) tricord: SingleProcess,
    issuer: String,
    key: rcgen::KeyPair,
    responses: Arc<ResponseQueues>,
    _dir: TempDir,
}

fn next_response(responses: &ResponseQueues, path: &str) -> Option<Value> {
    let mut responses = responses.lock();
    let queue = responses.get_mut(path)?;

    let response = if queue.len() > 1 { queue.pop_front() } else { queue.front().cloned() };
    response.filter(|body| !body.is_null())
}

impl MockProvider {
    pub(super) async fn start(grants: &[&str]) -> Result<Self> {
        let responses = Arc::<ResponseQueues>::default();
        let served = Arc::clone(&responses);
        let router = Router::new().fallback(move |uri: Uri| {
            std::future::ready(
                next_response(&served, uri.path()).map(Json).ok_or(StatusCode::SERVICE_UNAVAILABLE),
            )
        });

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let issuer = format!("http://{}", listener.local_addr()?);
        tokio::spawn(tricord_http_server::serve_http(
            listener,
            router,
            Shutdown::new(),
            Authenticator::default(),
        ));

        let dir = tempfile::tempdir()?;
        let access = dir.path().join("access.yaml");
        let grants = grants.join(", ");
        std::fs::write(
            &access,
            format!("oidc: {{issuer: '{issuer}', audience: tricord, sign_in: {{}}, grants: [{grants}]}}"),
        )?;
        let tricord =
            SingleProcess::builder(BINARY).flags([format!("--access={}", access.display())]).start().await?;

        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let point = key.public_key_raw();
        let [x, y] = [&point[1..33], &point[33..65]].map(|part| URL_SAFE_NO_PAD.encode(part));
        let discovery = json!({
            "jwks_uri": format!("{issuer}/keys"), "authorization_endpoint": format!("{issuer}/authorize"),
            "token_endpoint": format!("{issuer}/token"), "userinfo_endpoint": format!("{issuer}/userinfo"),
        });

        let provider = Self { tricord, issuer, key, responses, _dir: dir };
        provider.respond("/.well-known/openid-configuration", [discovery]);
        provider.respond(
            "/keys",
            [json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "one", "x": x, "y": y}]})],
        );
        Ok(provider)
    }

    pub(super) fn respond(&self, path: &'static str, bodies: impl Into<VecDeque<Value>>) {
        self.responses.lock().insert(path, bodies.into());
    }

    /// Returns a token for the subject `1` that is valid for 30 days.
    pub(super) fn token(&self, mut claims: Value) -> Result<String> {
        claims["iss"] = self.issuer.as_str().into();
        claims["aud"] = "tricord".into();
        claims["sub"] = "1".into();
        claims["exp"] = (now_ms() / 1000 + 30 * 86_400).into();

        let header = json!({"typ": "JWT", "alg": "ES256", "kid": "one"});
        let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let random = SystemRandom::new();
        let key =
            EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, self.key.serialized_der(), &random);
        let signature = key.ok().and_then(|key| key.sign(&random, message.as_bytes()).ok());
        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature.context("cannot sign the token")?)))
    }

    /// Signs in with an ID token that has these claims. Returns the status and the text of the last response.
    pub(super) async fn sign_in(&self, mut claims: Value) -> Result<String> {
        let address = self.tricord.http();
        let redirect_uri = format!("http://{address}/ui/sign-in");
        let path = format!("/api/v1/session/oidc?redirect_uri={redirect_uri}");
        let started = send(address, "POST", &path, &[UI_HEADER]).await?.success()?;

        let url = reqwest::Url::parse(started.json()?["data"]["url"].as_str().context("no URL")?)?;
        let parameters: HashMap<_, _> = url.query_pairs().collect();
        claims["nonce"] = json!(parameters["nonce"]);

        // Entra ID's version 1 endpoint sends the lifetime as a string.
        let id_token = self.token(claims)?;
        let tokens =
            json!({"access_token": "a", "token_type": "Bearer", "expires_in": "60", "id_token": id_token});
        self.respond("/token", [tokens]);

        let (cookie, _) = started.headers["set-cookie"].to_str()?.split_once(';').context("no attributes")?;
        let callback = json!({"code": "1", "state": parameters["state"], "redirect_uri": redirect_uri});
        let request =
            http_client_builder().build()?.post(format!("http://{address}/api/v1/session/oidc/callback"));
        let response =
            request.header(UI_HEADER.0, UI_HEADER.1).header("Cookie", cookie).json(&callback).send().await?;
        Ok(format!("{} {}", response.status(), response.text().await?))
    }
}

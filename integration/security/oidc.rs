//! Tests of OIDC tokens and sign-ins in the forms that real providers send.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tricord_auth::KeySource;
use tricord_sessions::identity_provider::fetch_keys;
use tricord_testkit::{START_TIMEOUT, TestProcess, eventually, free_ports, http_client_builder};

use super::browsers::send;
use super::identity_provider::MockProvider;
use super::sessions::{QUERY_PATH, SESSION_PATH, UI_HEADER};
use super::tokens::{IMPORT_PATH, send_with_token};
use super::web_config::write_certificate;
use crate::BINARY;

const SIGNED_IN: &str = "204 No Content";
const GRANTS: &[&str] = &[
    "{claim: groups, value: shop, tenants: [shop], rights: [read, write]}",
    "{claim: groups, value: pay, tenants: [pay], rights: [read]}",
    "{claim: groups, value: pay, tenants: [bank], rights: [write]}",
    "{claim: email, value: admin@example.com, tenants: ['*'], rights: [read]}",
];

#[tokio::test(flavor = "multi_thread")]
async fn accepts_oidc_tokens() -> Result<()> {
    let provider = MockProvider::start(GRANTS).await?;
    let tricord = &provider.tricord;
    let token = |group: &str| provider.token(json!({"groups": [group]}));

    let (status, text) =
        send_with_token(tricord.http(), &token("shop")?, IMPORT_PATH, Some("orders 7\n")).await?;
    ensure!(status < 300, "{status} {text}");
    // The first rejection is logged with its reason and without the token. Further ones are rate limited.
    let (valid, guest) = (token("shop")?, token("guests")?);
    let (payload, _) = valid.rsplit_once('.').context("no signature")?;
    let (_, signature) = guest.rsplit_once('.').context("no signature")?;
    let (status, text) =
        send_with_token(tricord.http(), &format!("{payload}.{signature}"), IMPORT_PATH, Some("orders 7\n"))
            .await?;
    ensure!(status == 401, "{status} {text}");
    let (status, text) = send_with_token(tricord.http(), &guest, IMPORT_PATH, Some("orders 7\n")).await?;
    ensure!(status == 403, "{status} {text}");
    let log = tricord.log();
    ensure!(log.matches("OIDC token rejected").count() == 1 && log.contains("invalid signature"), "{log}");
    ensure!(!log.contains(payload) && !log.contains(signature), "{log}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_read_exactly_the_tenants_of_their_trusted_claims() -> Result<()> {
    let provider = MockProvider::start(GRANTS).await?;

    for (claims, tenant, status, text) in [
        (json!({"email": "admin@example.com", "email_verified": true}), "shop", 200, ""),
        (json!({"email": "admin@example.com", "email_verified": false}), "shop", 403, "unverified"),
        (json!({"groups": ["shop", "pay"]}), "shop|pay", 200, ""),
        (json!({"groups": ["shop", "pay"]}), "shop|bank", 403, ""),
        (json!({"groups": ["shop"]}), "shop|pay", 403, ""),
        (json!({"_claim_names": {"groups": "src1"}}), "shop", 403, "app roles"),
    ] {
        let token = provider.token(claims.clone())?;
        let bearer = format!("Bearer {token}");

        for (authorization, id_token) in [(bearer.as_str(), ""), ("Bearer opaque", &token)] {
            let headers =
                [("Authorization", authorization), ("X-Id-Token", id_token), ("X-Scope-OrgID", tenant)];
            let response = send(provider.tricord.http(), "GET", QUERY_PATH, &headers).await?;

            ensure!(response.status == status, "{claims} for {tenant}: {}", response.status);
            ensure!(response.text().contains(text), "{claims}: {}", response.text());
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_combines_the_id_token_and_the_user_info() -> Result<()> {
    let provider = MockProvider::start(GRANTS).await?;
    let email =
        |is_verified: bool| json!({"sub": "1", "email": "admin@example.com", "email_verified": is_verified});

    for (claims, userinfo, expected) in [
        (json!({}), vec![email(true)], SIGNED_IN),
        (json!({}), vec![email(false)], "unverified"),
        (json!({"email": "admin@example.com"}), vec![email(false)], "unverified"),
        (json!({"email_verified": true}), vec![email(false)], "no OIDC grant"),
        (json!({}), vec![Value::Null, email(true)], SIGNED_IN),
        (json!({"groups": ["shop"]}), vec![Value::Null], "UserInfo endpoint failed"),
        (
            json!({"groups": ["shop"], "email": "admin@example.com"}),
            vec![Value::Null],
            "UserInfo endpoint failed",
        ),
        (
            json!({"groups": ["shop"], "email": "a@example.com", "email_verified": true}),
            vec![Value::Null],
            SIGNED_IN,
        ),
    ] {
        provider.respond("/userinfo", userinfo.clone());
        let outcome = provider.sign_in(claims.clone()).await?;

        ensure!(outcome.contains(expected), "{claims} and {userinfo:?}: {outcome}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn session_lifetime_applies_to_a_long_lived_token() -> Result<()> {
    let provider = MockProvider::start(GRANTS).await?;
    let bearer = format!("Bearer {}", provider.token(json!({"groups": ["shop"]}))?);
    let headers = [("Authorization", bearer.as_str()), UI_HEADER];
    let response = send(provider.tricord.http(), "POST", SESSION_PATH, &headers).await?.success()?;

    let mut attributes = response.headers["set-cookie"].to_str()?.split("; ");
    let max_age_s: u64 =
        attributes.find_map(|text| text.strip_prefix("Max-Age=")).context("no lifetime")?.parse()?;
    ensure!(max_age_s.div_ceil(3600) == 12, "{max_age_s}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn provider_with_a_private_ca_needs_the_ca_file() -> Result<()> {
    // This installs the TLS provider of the test process.
    drop(http_client_builder());

    // Any HTTPS server can stand in for the provider.
    let dir = tempfile::tempdir()?;
    let [port] = free_ports()?;
    let web_config = dir.path().join("web.yaml");
    write_certificate(dir.path())?;
    std::fs::write(&web_config, "tls_server_config: {cert_file: cert.pem, key_file: key.pem}")?;
    let arguments = [
        "proxy".to_owned(),
        "--metadata=127.0.0.1:1".to_owned(),
        format!("--http-listen=127.0.0.1:{port}"),
        format!("--web-config={}", web_config.display()),
    ];
    let _server = TestProcess::start("provider", BINARY.as_ref(), &arguments, &dir.path().join("log"))?;

    let keys_url = Some(format!("https://127.0.0.1:{port}/health/live"));
    let source = KeySource { issuer: String::new(), keys_url, ca_file: Some(dir.path().join("ca.pem")) };
    eventually(START_TIMEOUT, || async { Ok(fetch_keys(source.clone()).await?) }).await?;

    ensure!(fetch_keys(KeySource { ca_file: None, ..source }).await.is_err());
    Ok(())
}

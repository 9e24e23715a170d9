//! Tests the sign-in that is turned on through the API, and its invitations.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::StreamExt;
use serde_json::json;
use tricord_testkit::{SingleProcess, TestClient, eventually};

use super::browsers::send;
use super::sessions::QUERY_PATH;
use crate::BINARY;
use crate::backup::{backup, backup_dirs, restore};
use crate::faults::run_tricord;

const TIMEOUT: Duration = Duration::from_secs(60);
const SIGN_IN: &str = "/api/v1/admin/sign-in";
const GUEST: &str = "/api/v1/admin/users/guest";
const INVITATION: &str = "/api/v1/session/invitation";
const PASSWORD: &str = "a long password";

/// Returns the client of the first administrator.
async fn enable_sign_in(tricord: &SingleProcess) -> Result<TestClient> {
    let settings =
        json!({"administrator": {"name": "owner", "password": PASSWORD}, "anonymous_writes": true});
    tricord.client().put_json(SIGN_IN, &settings).await?.success()?;
    Ok(tricord.client().with_basic_auth("owner", PASSWORD))
}

async fn check_query_status(client: &TestClient, expected: u16) -> Result<()> {
    let response = client.get(QUERY_PATH, &[]).await?;
    ensure!(response.status == expected, "{}: {}", response.status, response.text());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn invited_user_has_exactly_the_assigned_role() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let anonymous = tricord.client();
    let viewer = json!({"role": "viewer", "tenants": ["default"]});
    assert_eq!(anonymous.post_json(GUEST, &viewer).await?.status, 409);

    let tail_url = format!("ws://{}/loki/api/v1/tail?query=%7Bapp%3D%22shop%22%7D", tricord.http());
    let (tail, _) = tokio_tungstenite::connect_async(tail_url).await?;
    let owner = enable_sign_in(&tricord).await?;
    check_query_status(&anonymous, 401).await?;
    tokio::time::timeout(TIMEOUT, tail.count()).await.context("an anonymous tail is still open")?;
    assert_eq!(anonymous.post_json(GUEST, &viewer).await?.status, 401);
    anonymous.import("orders 1\n").await?;
    for (path, status) in [("/api/v1/import/prometheus", 204), ("/api/v2/alerts", 401), ("/v1/opamp", 401)] {
        let response = anonymous.post(path, &[("Authorization", "Bearer outdated")], "orders 1\n").await?;
        assert_eq!(response.status, status, "{path}");
    }
    owner.put_json(SIGN_IN, &json!({"anonymous_writes": false})).await?.success()?;
    ensure!(anonymous.import("orders 2\n").await.is_err());

    let invitation = owner.post_json(GUEST, &viewer).await?.success()?.json()?;
    let secret = invitation["data"]["secret"].as_str().context("no secret")?;
    for (secret, password, status) in
        [("other", PASSWORD, 404), (secret, "short", 400), (secret, PASSWORD, 200), (secret, PASSWORD, 404)]
    {
        let response =
            anonymous.post_json(INVITATION, &json!({"secret": secret, "password": password})).await?;
        assert_eq!(response.status, status, "{}", response.text());
    }

    let guest = tricord.client().with_basic_auth("guest", PASSWORD);
    check_query_status(&guest, 200).await?;
    check_query_status(&guest.clone().with_tenant("shop"), 403).await?;
    ensure!(guest.import("orders 3\n").await.is_err());

    let editor = json!({"role": "editor", "tenants": ["default"]});
    assert_eq!(guest.put_json(GUEST, &editor).await?.status, 403);
    owner.put_json(GUEST, &editor).await?.success()?;
    guest.import("orders 4\n").await?;
    assert_eq!(guest.get("/api/v1/admin/receivers", &[]).await?.status, 403);

    assert_eq!(owner.post_json("/api/v1/admin/users/GUEST", &viewer).await?.status, 409);

    // A reset ends the password and its session before the new link is used.
    let response = guest.post("/api/v1/session", &[("X-Tricord-UI", "http")], "").await?.success()?;
    let cookie = response.headers["set-cookie"].to_str()?.split(';').next().context("no cookie")?;
    let session = [("X-Tricord-UI", "http"), ("Cookie", cookie)];
    assert_eq!(send(tricord.http(), "GET", QUERY_PATH, &session).await?.status, 200);

    let reset = owner.post(&format!("{GUEST}/invitation"), &[], "").await?.success()?.json()?;
    check_query_status(&guest, 401).await?;
    assert_eq!(send(tricord.http(), "GET", QUERY_PATH, &session).await?.status, 401);

    let acceptance = json!({"secret": reset["data"]["secret"], "password": PASSWORD});
    anonymous.post_json(INVITATION, &acceptance).await?.success()?;
    check_query_status(&guest, 200).await?;

    assert_eq!(owner.request("DELETE", "/api/v1/admin/users/owner", "").await?.status, 409);
    owner.request("DELETE", GUEST, "").await?.success()?;
    check_query_status(&guest, 401).await?;
    ensure!(!tricord.log().contains(secret) && !tricord.log().contains(PASSWORD));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_survives_a_kill_and_a_restore_until_it_is_revoked() -> Result<()> {
    let mut tricord = SingleProcess::start(BINARY).await?;
    let owner = enable_sign_in(&tricord).await?;
    let anonymous = tricord.client();

    owner.clone().with_tenant("shop").import("orders 1\n").await?;

    let marker = tricord.data_dir().join("SIGN_IN");
    eventually(TIMEOUT, || async { Ok(std::fs::metadata(&marker)?) }).await?;

    // No request may succeed while the process has not yet loaded the requirement.
    tricord.kill().await?;
    let find_open_access = async {
        while check_query_status(&anonymous, 200).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = find_open_access => anyhow::bail!("an anonymous query succeeded during the start"),
        result = tricord.restart() => result?,
    }
    check_query_status(&anonymous, 401).await?;
    eventually(TIMEOUT, || check_query_status(&owner, 200)).await?;

    let location = tricord.dir().join("backup");
    owner.post_json(GUEST, &json!({"role": "viewer", "tenants": ["default"]})).await?.success()?;
    backup(tricord.rpc(), &location, &[]).await?;
    let first = backup_dirs(&location)?.pop().context("no backup")?;

    // A restore repeats the deletion of a user, but does not turn sign-in off.
    owner.request("DELETE", GUEST, "").await?.success()?;
    run_tricord(&["tenant", "revoke", "sign-in", "--metadata", tricord.rpc()]).await?;
    backup(tricord.rpc(), &location, &[]).await?;

    let target = SingleProcess::start(BINARY).await?;
    restore(target.rpc(), &first).await?;
    let anonymous = target.client();
    let owner = target.client().with_basic_auth("owner", PASSWORD);
    eventually(TIMEOUT, || check_query_status(&anonymous, 401)).await?;
    eventually(TIMEOUT, || check_query_status(&owner, 200)).await?;
    let users = owner.get_json("/api/v1/admin/users", &[]).await?.to_string();
    ensure!(users.contains("owner") && !users.contains("guest"), "{users}");

    run_tricord(&["tenant", "revoke", "sign-in", "--metadata", target.rpc()]).await?;
    eventually(TIMEOUT, || check_query_status(&anonymous, 200)).await
}

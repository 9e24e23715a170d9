//! Tests of the session cookies of the web UI. The walks test the sign-in with an OIDC provider.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{ClusterTopology, HttpResponse, LocalCluster, SingleProcess, eventually};

use super::browsers::{send, write_auth_files};
use super::whoami::basic_auth;
use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
pub(super) const SESSION_PATH: &str = "/api/v1/session";
pub(super) const QUERY_PATH: &str = "/api/v1/query?query=1";
pub(super) const UI_HEADER: (&str, &str) = ("X-Tricord-UI", "https");

/// Starts a session, and returns the value of the `Cookie` header.
pub(super) async fn sign_in(address: &str, authorization: &str) -> Result<String> {
    let headers = [("Authorization", authorization), UI_HEADER];
    let response = send(address, "POST", SESSION_PATH, &headers).await?.success()?;

    let (cookie, attributes) =
        response.headers["set-cookie"].to_str()?.split_once(';').context("no attributes")?;
    ensure!(cookie.starts_with("__Host-"), "{cookie}");
    ensure!(attributes.ends_with("HttpOnly; SameSite=Strict; Secure"), "{attributes}");
    Ok(cookie.to_owned())
}

/// Sends a request as the web UI does.
async fn send_with_cookie(address: &str, method: &str, path: &str, cookie: &str) -> Result<HttpResponse> {
    send(address, method, path, &[UI_HEADER, ("Cookie", cookie), ("X-Scope-OrgID", "shop")]).await
}

async fn check_query_status(address: &str, cookie: &str, expected: u16) -> Result<()> {
    let status = send_with_cookie(address, "GET", QUERY_PATH, cookie).await?.status;
    ensure!(status == expected, "expected {expected}, got {status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn session_is_valid_in_every_process_until_sign_out() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut flags = write_auth_files(dir.path())?.to_vec();
    let jobs = dir.path().join("jobs.yaml");
    std::fs::write(
        &jobs,
        "scrape_configs: [{job_name: closed, static_configs: [{targets: ['127.0.0.1:1']}]}]",
    )?;
    flags.extend(["--own-telemetry=false".to_owned(), format!("--scrape-config=shop@{}", jobs.display())]);

    let topology = ClusterTopology {
        metadata: 1,
        data_nodes: 1,
        replicas: 1,
        min_insync: 1,
        proxies: 2,
        flags,
        ..Default::default()
    };
    let mut cluster = LocalCluster::start(BINARY, &topology).await?;
    let first = cluster.member("proxy-1")?.http.clone();
    let second = cluster.member("proxy-2")?.http.clone();

    let reader = basic_auth("reader");
    let kept = eventually(TIMEOUT, || sign_in(&first, &reader)).await?;
    let ended = sign_in(&first, &reader).await?;
    check_query_status(&second, &ended, 200).await?;

    // The proxy requests the targets from the ingester with the user's session.
    eventually(TIMEOUT, || async {
        let targets = send_with_cookie(&first, "GET", "/api/v1/targets", &kept).await?.success()?.json()?;
        ensure!(targets["data"]["activeTargets"][0]["scrapePool"] == "closed", "{targets}");
        Ok(())
    })
    .await?;

    send_with_cookie(&second, "DELETE", SESSION_PATH, &ended).await?.success()?;
    check_query_status(&second, &ended, 401).await?;
    eventually(TIMEOUT, || check_query_status(&first, &ended, 401)).await?;

    cluster.kill("metadata-1").await?;
    check_query_status(&second, &kept, 200).await?;
    let status = send(&first, "POST", SESSION_PATH, &[("Authorization", &reader)]).await?.status;
    ensure!(status == 503, "{status}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn session_rejects_forged_requests_and_follows_its_credential() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let builder = SingleProcess::builder(BINARY).flags(["--proxy-cors-origins=http://other.example"]);
    let tricord = builder.flags(write_auth_files(dir.path())?).start().await?;
    let address = tricord.http();
    let reader = sign_in(address, &basic_auth("reader")).await?;
    let operator = sign_in(address, &basic_auth("operator")).await?;
    let token = sign_in(address, "Bearer abc").await?;

    let cookie = ("Cookie", operator.as_str());
    let proxy_password = basic_auth("gateway");
    let repeated = format!("{reader}; {operator}");
    for (method, path, headers, expected) in [
        ("GET", QUERY_PATH, vec![("Cookie", repeated.as_str()), UI_HEADER], 401),
        ("GET", QUERY_PATH, vec![("Cookie", operator.trim_start_matches("__Host-")), UI_HEADER], 401),
        ("GET", QUERY_PATH, vec![cookie, UI_HEADER], 200),
        ("GET", QUERY_PATH, vec![cookie, UI_HEADER, ("Authorization", &proxy_password)], 200),
        ("GET", QUERY_PATH, vec![cookie, ("Authorization", &proxy_password)], 401),
        ("POST", SESSION_PATH, vec![cookie, UI_HEADER, ("Authorization", &proxy_password)], 401),
        ("GET", QUERY_PATH, vec![cookie], 401),
        ("GET", QUERY_PATH, vec![cookie, UI_HEADER, ("Sec-Fetch-Site", "same-site")], 403),
        ("POST", "/api/v1/changes", vec![cookie, UI_HEADER, ("Origin", "http://other.example")], 401),
        ("DELETE", SESSION_PATH, vec![cookie, ("Sec-Fetch-Site", "cross-site")], 403),
        ("POST", SESSION_PATH, vec![cookie, UI_HEADER], 400),
        ("GET", "/api/v1/admin/tokens", vec![("Cookie", reader.as_str()), UI_HEADER], 403),
    ] {
        let status = send(address, method, path, &headers).await?.status;
        ensure!(status == expected, "{method} {path} {headers:?}: {status}");
    }

    // Remove the token and the reader's permissions.
    check_query_status(address, &token, 403).await?;
    std::fs::write(dir.path().join("access.yaml"), "users: {operator: {tenants: ['*'], rights: [read]}}")?;
    eventually(TIMEOUT, || check_query_status(address, &token, 401)).await?;
    check_query_status(address, &reader, 403).await?;

    // Change the passwords.
    check_query_status(address, &operator, 200).await?;
    let web_config = dir.path().join("web.yaml");
    std::fs::write(&web_config, std::fs::read_to_string(&web_config)?.replace("$04$", "$05$"))?;
    eventually(TIMEOUT, || check_query_status(address, &operator, 401)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_cannot_be_managed_without_an_access_file() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let url = format!("http://{}/api/v1/admin/tokens", tricord.http());
    let definition = serde_json::json!({"name": "early", "tenants": ["*"], "rights": ["admin"]});

    let response = tricord_testkit::http_client_builder().build()?.post(url).json(&definition).send().await?;
    ensure!(response.status() == 409 && response.text().await?.contains("--access"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_ends_the_sessions_of_one_user_or_of_all() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tricord = SingleProcess::builder(BINARY).flags(write_auth_files(dir.path())?).start().await?;
    let address = tricord.http();
    let reader = sign_in(address, &basic_auth("reader")).await?;
    let operator = sign_in(address, &basic_auth("operator")).await?;

    for (name, status, reader_status, operator_status) in
        [("read", 404, 200, 200), ("reader", 204, 401, 200), ("*", 204, 401, 401)]
    {
        let path = format!("/api/v1/admin/sessions/{name}");
        let response = send_with_cookie(address, "DELETE", &path, &operator).await?;
        ensure!(response.status == status, "{name}: {}", response.text());

        check_query_status(address, &reader, reader_status).await?;
        check_query_status(address, &operator, operator_status).await?;
    }
    Ok(())
}

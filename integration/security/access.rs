//! Tests of the access file. `route_table` checks the permission of each route.

use std::fs;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use reqwest::Method;
use tricord_testkit::SingleProcess;

use crate::BINARY;

/// The bcrypt hash of the password `secret`.
pub(crate) const PASSWORD_HASH: &str = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";
/// The SHA-256 hash of the token `abc`.
pub(crate) const TOKEN_SHA256: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";

const ACCESS_POLICY: &str = "\
users:
  shop: {tenants: [shop], rights: [read]}
  pay: {tenants: [pay], rights: [read, write, admin]}
  all: {tenants: ['*'], rights: [read, write, admin]}
tokens:
  ci: {sha256: [TOKEN], tenants: [shop], rights: [write]}
";

/// Reads, one of them with a path that the server repairs.
const READ_PATHS: &[&str] = &["/api/v1/query?query=orders", "/api/v1/api/v1/query?query=orders"];
/// Changes, two of them with paths that the server repairs.
const WRITE_PATHS: &[&str] = &[
    "/api/v1/import/prometheus",
    "//api//v1/write/",
    "/api/v1/query/api/v1/admin/tsdb/delete_series?match[]=orders",
];

#[tokio::test(flavor = "multi_thread")]
async fn access_file_limits_users_and_tokens_to_their_tenants() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (web, access) = (dir.path().join("web.yaml"), dir.path().join("access.yaml"));
    fs::write(
        &web,
        format!(
            "basic_auth_users: {{shop: {PASSWORD_HASH}, pay: {PASSWORD_HASH}, all: {PASSWORD_HASH}, none: {PASSWORD_HASH}}}"
        ),
    )?;
    fs::write(&access, ACCESS_POLICY.replace("TOKEN", TOKEN_SHA256))?;
    let flags = [
        format!("--web-config={}", web.display()),
        format!("--access={}", access.display()),
        "--proxy-enable-admin-api".to_owned(),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let http = tricord_testkit::http_client_builder().build()?;
    let send = async |method: Method, principal: &str, tenant: Option<&str>, path: &str, body: &str| {
        let mut request =
            http.request(method, format!("http://{}{path}", tricord.http())).body(body.to_owned());
        request = match principal {
            "ci" => request.bearer_auth("abc"),
            name => request.basic_auth(name, Some("secret")),
        };
        if let Some(tenant) = tenant {
            request = request.header("X-Scope-OrgID", tenant);
        }
        let response = request.send().await?;
        Ok::<_, anyhow::Error>((response.status().as_u16(), response.text().await?))
    };
    let import = "/api/v1/import/prometheus";
    for (principal, tenant, body) in
        [("ci", None, "orders 7"), ("all", Some("pay"), "orders 8"), ("pay", None, "paid 9")]
    {
        let (status, text) = send(Method::POST, principal, tenant, import, body).await?;
        ensure!(status < 300, "{principal}: {status} {text}");
    }
    // A user with exactly one tenant needs no tenant header.
    for (principal, expected) in [("shop", "\"7\""), ("pay", "\"8\"")] {
        let (_, text) = send(Method::GET, principal, None, "/api/v1/query?query=orders", "").await?;
        ensure!(text.contains(expected), "{principal}: {text}");
    }
    for path in READ_PATHS {
        let (status, text) = send(Method::GET, "shop", Some("pay"), path, "").await?;
        ensure!(
            status == 403 && !text.contains("orders") && !text.contains("paid"),
            "{path}: {status} {text}"
        );
        let (status, text) = send(Method::GET, "shop", Some("shop"), path, "").await?;
        ensure!(status != 403 && status != 401 && !text.contains("paid"), "{path}: {status} {text}");
        let (status, _) = send(Method::GET, "ci", None, path, "").await?;
        ensure!(status == 403, "{path}: a write-only token was allowed to read");
    }
    for path in WRITE_PATHS {
        for (principal, tenant) in
            [("pay", Some("shop")), ("shop", None), ("none", None), ("all", Some("a b"))]
        {
            let (status, text) = send(Method::POST, principal, tenant, path, "orders 1").await?;
            let is_denied = if principal == "all" { status >= 400 } else { status == 403 };
            ensure!(is_denied, "{principal}, {tenant:?}, {path}: {status} {text}");
        }
    }
    let (_, text) = send(Method::GET, "all", Some("shop"), "/api/v1/query?query=orders", "").await?;
    ensure!(text.contains("\"7\""), "a denied request modified the data: {text}");

    // An `OPTIONS` request does not bypass authentication.
    let grpc = "/jaeger.storage.v2.TraceReader/GetServices";
    let options = http.request(Method::OPTIONS, format!("http://{}{grpc}", tricord.http()));
    let options = options.header("Access-Control-Request-Method", "POST").header("X-Scope-OrgID", "pay");
    ensure!(options.send().await?.status() == 401, "the gRPC service accepted an unauthenticated request");

    // A token stops working after it is removed from the file.
    fs::write(&access, ACCESS_POLICY.replace("TOKEN", &TOKEN_SHA256.replace('a', "b")))?;
    let is_revoked = async || {
        let (status, _) = send(Method::POST, "ci", None, import, "orders 9").await?;
        ensure!(status == 401, "{status}");
        Ok(())
    };
    tricord_testkit::eventually(std::time::Duration::from_secs(60), is_revoked)
        .await
        .context("waiting for the token to be revoked")
}

/// `check-web-config` warns about users that appear in only one of the web configuration and the access file.
#[test]
fn check_warns_about_users_missing_from_either_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (web, access) = (dir.path().join("web.yaml"), dir.path().join("access.yaml"));
    fs::write(&web, format!("basic_auth_users: {{shop: {PASSWORD_HASH}, pay: {PASSWORD_HASH}}}"))?;
    let check = |text: &str| -> Result<(bool, String)> {
        fs::write(&access, text)?;
        let mut command = Command::new(BINARY);
        let output = command.arg("check-web-config").arg(&web).arg("--access").arg(&access).output()?;
        let message = [output.stdout, output.stderr].concat();
        Ok((output.status.success(), String::from_utf8(message)?))
    };
    let (is_valid, message) =
        check("users: {shop: {tenants: [a], rights: [read]}, pya: {tenants: [b], rights: [read]}}")?;
    ensure!(
        is_valid && message.contains("pay has no permissions") && message.contains("pya cannot authenticate"),
        "{message}"
    );
    let (is_valid, message) = check("users: {shop: {tenants: [a], rights: [reed]}}")?;
    ensure!(!is_valid && message.contains("reed"), "{message}");
    Ok(())
}

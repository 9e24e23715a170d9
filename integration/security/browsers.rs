//! Tests of the rules for browsers: public UI files, the Basic challenge and the origin check.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use reqwest::redirect::Policy;
use tricord_testkit::{HttpResponse, SingleProcess};

use super::access::{PASSWORD_HASH, TOKEN_SHA256};
use crate::BINARY;
use crate::api::requests::send_raw_request;

const FOREIGN_ORIGIN: (&str, &str) = ("Origin", "https://other.example");
const CROSS_SITE: (&str, &str) = ("Sec-Fetch-Site", "cross-site");
const FLUSH_PATH: &str = "/api/v1/admin/flush";

/// Writes a web configuration and an access file, and returns their flags. All passwords are `secret`, and
/// the token `ci` is `abc`. The user `unlisted` is not in the access file.
pub(crate) fn write_auth_files(dir: &Path) -> Result<[String; 2]> {
    let (web, access) = (dir.join("web.yaml"), dir.join("access.yaml"));
    let users = ["reader", "operator", "unlisted"].map(|name| format!("{name}: {PASSWORD_HASH}"));
    fs::write(&web, format!("basic_auth_users: {{{}}}", users.join(", ")))?;
    let policy = "\
users:
  reader: {tenants: [shop, pay], rights: [read]}
  operator: {tenants: ['*'], rights: [read, write, admin]}
tokens:
  ci: {sha256: [TOKEN], tenants: [tricord], rights: [write]}
";
    fs::write(&access, policy.replace("TOKEN", TOKEN_SHA256))?;
    Ok([format!("--web-config={}", web.display()), format!("--access={}", access.display())])
}

/// Sends a request without a body, and does not follow redirects.
pub(crate) async fn send(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> Result<HttpResponse> {
    let client = tricord_testkit::http_client_builder().redirect(Policy::none()).build()?;
    let request = client.request(method.parse()?, format!("http://{address}{path}"));
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = request.send().await?;
    let (status, headers) = (response.status().as_u16(), response.headers().clone());
    Ok(HttpResponse { status, headers, body: response.bytes().await?.to_vec() })
}

/// Returns the status of a GET request for exactly `path`. An HTTP client would resolve `..` first.
async fn raw_status(address: &str, path: &str) -> Result<u16> {
    let response = send_raw_request(address, &format!("GET {path}")).await?;
    Ok(response.split(' ').nth(1).context("no status line")?.parse()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_ui_files_are_public() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tricord = SingleProcess::builder(BINARY).flags(write_auth_files(dir.path())?).start().await?;
    for (method, path, expected) in [
        ("GET", "/", 307),
        ("GET", "/ui", 307),
        ("GET", "/ui/", 307),
        ("GET", "/ui/status", 200),
        ("HEAD", "/ui/status", 200),
        ("POST", "/ui/status", 401),
        ("GET", "/uix", 401),
        ("GET", "/api/v1/status/cluster", 401),
        ("GET", "/api/v1/query?query=1", 401),
    ] {
        let status = send(tricord.http(), method, path, &[("Accept", "text/html")]).await?.status;
        ensure!(status == expected, "{method} {path}: {status}");
    }
    for (path, expected) in [
        ("/ui/../metrics", 404),
        ("/ui/%2e%2e/api/v1/labels", 404),
        ("/ui/assets/../../api/v1/labels", 404),
        ("/ui//api/v1/api/v1/labels", 404),
        ("/api/v1/ui/api/v1/labels", 401),
        ("//metrics", 401),
        ("/metrics?/ui/", 401),
    ] {
        let status = raw_status(tricord.http(), path).await?;
        ensure!(status == expected, "{path}: {status}");
    }
    let status = raw_status(tricord.otlp_http(), "/ui/status").await?;
    ensure!(status == 401, "the OTLP port has no public files, but responded with {status}");

    // Only requests from the UI lose the challenge.
    for (headers, has_challenge) in [(vec![], true), (vec![("X-Tricord-UI", "1")], false)] {
        let response = send(tricord.http(), "GET", "/api/v1/status/cluster", &headers).await?;
        ensure!(response.status == 401, "{}", response.text());
        ensure!(response.headers.contains_key("www-authenticate") == has_challenge, "{headers:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn administrative_requests_from_other_origins_are_rejected() -> Result<()> {
    let flags = [
        "--proxy-enable-admin-api",
        "--proxy-cors-origins=*,https://portal.example",
        "--external-url=https://obs.example/tricord",
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    tricord.client().import("orders 7").await?;
    for (method, path) in [
        ("POST", FLUSH_PATH),
        ("POST", "/api/v1/admin/tsdb/delete_series?match[]=orders"),
        ("PUT", "/api/v1/query/api/v1/admin/tsdb/delete_series?match[]=orders"),
        ("POST", "/loki/loki/api/v1/delete"),
        ("DELETE", "/api/v1/tags/owners"),
        ("POST", "/prometheus/config/v1/rules/shop"),
        ("POST", "/mcp"),
        ("POST", "/mcp/"),
    ] {
        for headers in [vec![FOREIGN_ORIGIN], vec![FOREIGN_ORIGIN, CROSS_SITE], vec![("Origin", "null")]] {
            let response = send(tricord.http(), method, path, &headers).await?;
            let is_rejected = response.status == 403 && response.text().contains("proxy.cors_origins");
            ensure!(is_rejected, "{method} {path} {headers:?}: {} {}", response.status, response.text());
        }
    }
    ensure!(tricord.client().value("orders", None).await? == 7.0, "a rejected request changed the data");

    let own_origin = format!("http://{}", tricord.http());
    for headers in [
        vec![],
        vec![("Origin", own_origin.as_str())],
        vec![FOREIGN_ORIGIN, ("Sec-Fetch-Site", "same-origin")],
        vec![FOREIGN_ORIGIN, ("X-Forwarded-Host", "other.example")],
        vec![("Origin", "https://portal.example"), CROSS_SITE],
        vec![("Origin", "https://obs.example")],
    ] {
        let response = send(tricord.http(), "POST", FLUSH_PATH, &headers).await?;
        response.success().with_context(|| format!("{headers:?}"))?;
    }

    // A page cannot get permission to send `X-Forwarded-Host`, not even for a read.
    for (requested, expected) in [("x-scope-orgid", 200), ("x-forwarded-host,x-scope-orgid", 403)] {
        let method = ("Access-Control-Request-Method", "GET");
        let headers = [FOREIGN_ORIGIN, method, ("Access-Control-Request-Headers", requested)];
        let status = send(tricord.http(), "OPTIONS", "/api/v1/tags", &headers).await?.status;
        ensure!(status == expected, "{requested}: {status}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_ingestion_work_from_listed_origins() -> Result<()> {
    let flags = ["ingester", "proxy"].map(|role| format!("--{role}-cors-origins={}", FOREIGN_ORIGIN.1));
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let client = tricord.client();
    let headers = [FOREIGN_ORIGIN, CROSS_SITE, ("Content-Type", "application/json")];
    for response in [
        client.post("/v1/traces", &headers, "{}").await?,
        send(tricord.http(), "POST", "/api/v1/query?query=1", &headers[..2]).await?,
        send(tricord.http(), "GET", "/api/v1/status/cluster", &headers[..2]).await?,
    ] {
        let response = response.success()?;
        let allowed = response.headers.get("access-control-allow-origin");
        ensure!(allowed.is_some_and(|origin| origin == FOREIGN_ORIGIN.1), "{:?}", response.headers);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn banner_names_the_ui() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let expected = format!("Web UI http://{}/ui/\n", tricord.http());
    tricord.wait_for_log(tricord_testkit::START_TIMEOUT, &expected).await
}

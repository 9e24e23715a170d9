//! Tests that the binary serves the bundled web UI. The walks in `ui/web` test the UI in a browser.

use anyhow::{Context, Result, ensure};
use tokio::process::Command;
use tricord_testkit::{HttpResponse, SingleProcess, TestClient};

use crate::BINARY;
use crate::security::browsers::send;

/// Returns the overview page and the nonce in its content security policy.
async fn get_overview(client: &TestClient) -> Result<(HttpResponse, String)> {
    let page = client.get("/ui/overview", &[]).await?.success()?;
    ensure!(page.text().contains("assets/"), "the binary was built without the web UI; run make test");
    let policy = page.headers["content-security-policy"].to_str()?;
    let nonce = policy.split("'nonce-").nth(1).and_then(|rest| rest.split('\'').next());
    let nonce = nonce.with_context(|| format!("no nonce in {policy}"))?.to_owned();
    Ok((page, nonce))
}

#[tokio::test]
async fn page_has_a_strict_policy_and_a_new_nonce() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (page, nonce) = get_overview(&server.client()).await?;
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; font-src 'self'; \
         img-src 'self' data:; connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'"
    );
    ensure!(page.headers["content-security-policy"] == policy.as_str(), "{:?}", page.headers);
    ensure!(page.headers["cache-control"] == "no-store", "{:?}", page.headers);
    ensure!(page.text().contains(&nonce) && !page.text().contains("__CSP_NONCE__"), "{}", page.text());
    ensure!(get_overview(&server.client()).await?.1 != nonce, "two responses have the same nonce");
    Ok(())
}

#[tokio::test]
async fn assets_of_the_page_are_served_with_and_without_gzip() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let (client, plain_client) = (server.client(), server.client().without_compression());
    let page = get_overview(&client).await?.0.text();
    let assets: Vec<&str> = page.split('"').filter(|value| value.starts_with("assets/")).collect();
    ensure!(assets.iter().any(|asset| asset.ends_with(".js")), "the page loads no script: {page}");
    for asset in assets {
        let path = format!("/ui/{asset}");
        let response = client.get(&path, &[]).await?.success()?;
        let (headers, plain) = (&response.headers, plain_client.get(&path, &[]).await?.success()?);
        ensure!(headers["cache-control"].to_str()?.contains("immutable"), "{asset}: {headers:?}");
        ensure!(headers["content-type"] != "application/octet-stream", "{asset} has an unknown type");
        ensure!(!asset.ends_with(".js") || headers.contains_key("content-encoding"), "{asset}: {headers:?}");
        ensure!(!plain.headers.contains_key("content-encoding"), "{asset}: {:?}", plain.headers);
        ensure!(plain.body == response.body, "{asset} differs without gzip");
    }
    Ok(())
}

#[tokio::test]
async fn unknown_paths_and_methods_get_the_usual_errors() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    for (method, path, status, error_type) in [
        ("GET", "/ui/unknown", 404, "not_found"),
        ("GET", "/ui/assets/unknown.js", 404, "not_found"),
        ("POST", "/ui/overview", 405, "bad_data"),
        ("POST", "/api/v1/whoami", 405, "bad_data"),
    ] {
        let response = server.client().request(method, path, "").await?;
        ensure!(response.status == status, "{method} {path}: {}", response.status);
        ensure!(response.json()?["errorType"] == error_type, "{method} {path}: {}", response.text());
    }
    Ok(())
}

#[tokio::test]
async fn screen_with_a_trailing_slash_redirects_to_the_screen() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let response = send(server.http(), "GET", "/ui/logs/?tenant=shop", &[]).await?;
    ensure!(response.status == 307, "{}", response.status);
    ensure!(response.headers["location"] == "../logs?tenant=shop", "{:?}", response.headers);
    Ok(())
}

#[tokio::test]
async fn packaged_notices_match_the_served_notices() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let served = server.client().get("/ui/assets/third-party-notices.txt", &[]).await?.success()?;
    ensure!(served.text().contains("react-dom"), "the notices omit a bundled library");
    let dir = tempfile::tempdir()?;
    ensure!(Command::new(BINARY).arg("generate").arg(dir.path()).status().await?.success());
    ensure!(std::fs::read(dir.path().join("third-party-notices.txt"))? == served.body);
    Ok(())
}

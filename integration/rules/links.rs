//! The links in alerts open the web UI in a browser, and remain API URLs for other clients.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use reqwest::Url;
use tricord_testkit::SingleProcess;

use super::mock_alertmanager::MockAlertmanager;
use super::{BINARY, TIMEOUT, write_file};
use crate::security::browsers::{send, write_auth_files};

/// The address of a reverse proxy that strips its path prefix.
const EXTERNAL_URL: &str = "https://tools.example/tricord";
const BROWSER_ACCEPT: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";
const JAVA_ACCEPT: &str = "text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2";

/// The LogQL expression is also valid PromQL, so only the rule's `language` identifies its screen.
const RULES: &str = r#"
groups:
- name: g
  interval: 1s
  rules:
  - {alert: Metrics, expr: vector(1)}
  - {alert: Logs, language: logql, expr: 'absent_over_time({app="a"}[1m])'}
"#;

/// Opens `path` as a browser without credentials, and returns the redirect's target below [`EXTERNAL_URL`].
async fn open_link(tricord: &SingleProcess, path: &str) -> Result<String> {
    let response = send(tricord.http(), "GET", path, &[("Accept", BROWSER_ACCEPT)]).await?;
    ensure!(response.status == 307, "{path}: {} {}", response.status, response.text());
    let location = response.headers["location"].to_str()?;
    let target = Url::parse(&format!("{EXTERNAL_URL}{path}"))?.join(location)?;
    let below_prefix = target.as_str().strip_prefix(EXTERNAL_URL);
    Ok(below_prefix.with_context(|| format!("{path} leaves the prefix: {target}"))?.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn generator_urls_open_the_screen_and_tenant_of_the_rule() -> Result<()> {
    let (dir, mut alertmanager) = (tempfile::tempdir()?, MockAlertmanager::start().await?);
    let rules = write_file(dir.path(), "rules.yaml", RULES)?;
    let flags = [
        format!("--rule-files={0},shop@{0}", rules.display()),
        format!("--alertmanager=http://{}", alertmanager.address),
        format!("--external-url={EXTERNAL_URL}"),
    ];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    let mut targets = BTreeMap::new();
    while targets.len() < 4 {
        let alert = alertmanager.next_alert(TIMEOUT).await?;
        let link = alert["generatorURL"].as_str().and_then(|url| url.strip_prefix(EXTERNAL_URL));
        let target = open_link(&tricord, link.context("no link")?).await?;
        targets.insert(alert["labels"].to_string(), target);
    }
    let mut targets: Vec<String> = targets.into_values().collect();
    targets.sort();
    let expected = [
        "/ui/logs?q=absent_over_time%28%7Bapp%3D%22a%22%7D%5B1m%5D%29",
        "/ui/logs?q=absent_over_time%28%7Bapp%3D%22a%22%7D%5B1m%5D%29&tenant=shop",
        "/ui/metrics?q=vector%281%29",
        "/ui/metrics?q=vector%281%29&tenant=shop",
    ];
    ensure!(targets == expected, "{targets:?}");

    let response = send(tricord.http(), "GET", "/graph?g0.expr=up&g0.tab=1&tenant=shop", &[]).await?;
    ensure!(response.status == 303, "{}", response.text());
    ensure!(response.headers["location"] == "api/v1/query?query=up", "{:?}", response.headers);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_browsers_are_redirected_without_credentials() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let tricord = SingleProcess::builder(BINARY).flags(write_auth_files(dir.path())?).start().await?;
    for (link, expected) in [
        ("/graph?g0.expr=up&g0.tab=1", "/ui/metrics?q=up"),
        ("/graph/?g0.expr=up", "/ui/metrics?q=up"),
        ("/graph?g0.expr=%7B%7D+%7C+rate%28%29", "/ui/traces?q=%7B%7D+%7C+rate%28%29"),
        (
            "/graph?g0.expr=rate%28%7Ba%3D%22b%22%7D%7Cjson%5B1m%5D%29",
            "/ui/logs?q=rate%28%7Ba%3D%22b%22%7D%7Cjson%5B1m%5D%29",
        ),
        ("/api/v1/traces/0af7/analysis?tenant=shop", "/ui/trace?id=0af7&tenant=shop"),
        (
            "/loki/api/v1/query_range?query=%7Ba%3D%22b%22%7D&start=1000000&end=2000000&tenant=shop",
            "/ui/logs?q=%7Ba%3D%22b%22%7D&from=1000000&to=2000000&tenant=shop",
        ),
    ] {
        let target = open_link(&tricord, link).await?;
        ensure!(target == expected, "{link}: {target}");
        for (method, accept) in [("GET", "*/*"), ("GET", JAVA_ACCEPT), ("POST", BROWSER_ACCEPT)] {
            let status = send(tricord.http(), method, link, &[("Accept", accept)]).await?.status;
            ensure!(status == 401, "{method} {link} with Accept {accept}: {status}");
        }
    }
    Ok(())
}

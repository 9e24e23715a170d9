//! Tests the defaults and warnings for settings that bypass authentication.

use anyhow::{Result, ensure};
use tokio::net::TcpStream;
use tricord_testkit::{START_TIMEOUT, SingleProcess, TestClient, TestProcess, eventually, free_ports};

use super::browsers::{send, write_auth_files};
use super::sessions::QUERY_PATH;
use crate::BINARY;

const STATUS_PATH: &str = "/api/v1/status/cluster";

pub(crate) async fn wait_for_text(client: &TestClient, path: &str, expected: &str) -> Result<()> {
    eventually(START_TIMEOUT, || async {
        let text = client.get(path, &[]).await?.text();
        ensure!(text.contains(expected), "no {expected:?} in {text}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn status_warns_if_any_website_can_query() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    wait_for_text(&tricord.client(), STATUS_PATH, "warning: any website").await
}

/// Linux routes all of 127.0.0.0/8 to loopback, where only a wildcard listener accepts 127.0.0.2.
#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn image_keeps_rpc_on_loopback_with_authentication_unless_the_user_opens_it() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let auth_flags = write_auth_files(dir.path())?.to_vec();
    let [http, rpc, otlp_grpc, otlp_http] = free_ports()?;
    let address = format!("127.0.0.1:{http}");
    let client = TestClient::new(&address).with_basic_auth("operator", "secret");

    let words = include_str!("../../deploy/Dockerfile").split_whitespace();
    let variables = words.filter(|word| word.contains("_RPC_LISTEN=") || word.contains("_CORS_ORIGINS="));
    let mut command: Vec<String> =
        variables.map(|word| word.replace("7301", &rpc.to_string()).replace('"', "")).collect();
    command.extend([
        BINARY.to_owned(),
        "all".to_owned(),
        "--shards=1".to_owned(),
        format!("--data-dir={}", dir.path().join("data").display()),
        format!("--http-listen={address}"),
        format!("--otlp-grpc-listen=127.0.0.1:{otlp_grpc}"),
        format!("--otlp-http-listen=127.0.0.1:{otlp_http}"),
    ]);

    let opened = [auth_flags.clone(), vec![format!("--rpc-listen=0.0.0.0:{rpc}")]].concat();
    for (flags, is_open, has_warning) in
        [(Vec::new(), true, false), (auth_flags, false, false), (opened, true, true)]
    {
        let arguments = [command.clone(), flags].concat();
        let mut process = TestProcess::start("tricord", "env".as_ref(), &arguments, &dir.path().join("log"))?;

        wait_for_text(&client, STATUS_PATH, if has_warning { "warning: internal RPC" } else { "in sync" })
            .await?;
        let sample = format!("\ntricord_rpc_bypasses_authentication {}", u8::from(has_warning));
        wait_for_text(&client, "/metrics", &sample).await?;
        ensure!(TcpStream::connect(("127.0.0.2", rpc)).await.is_ok() == is_open, "{arguments:?}");

        let response = send(&address, "GET", QUERY_PATH, &[("Origin", "https://other.example")]).await?;
        ensure!(!response.headers.contains_key("access-control-allow-origin"), "{arguments:?}");
        process.kill().await?;
    }
    Ok(())
}

//! Tests that the defaults admit neither other websites nor other users of the machine.

use std::os::unix::fs::PermissionsExt;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tricord_testkit::{START_TIMEOUT, SingleProcess, eventually};

use super::browsers::{send, write_auth_files};
use super::sessions::QUERY_PATH;
use crate::BINARY;
use crate::faults::run_tricord;

async fn check_failure(args: &[&str], expected: &str) -> Result<()> {
    let error = run_tricord(args).await.err().with_context(|| format!("{args:?} succeeded"))?;
    ensure!(format!("{error:#}").contains(expected), "{error:#}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn single_process_admits_no_website_and_closes_rpc_with_sign_in() -> Result<()> {
    let tricord = SingleProcess::builder(BINARY).flags(["--shards=1"]).start().await?;
    for (address, method, path) in [
        (tricord.http(), "GET", QUERY_PATH),
        (tricord.http(), "POST", "/api/v1/import/prometheus"),
        (tricord.otlp_http(), "POST", "/v1/logs"),
        (tricord.otlp_grpc(), "POST", "/"),
    ] {
        for header in [("Origin", "https://other.example"), ("Host", "other.example")] {
            let status = send(address, method, path, &[header]).await?.status;
            ensure!(status == 403, "{method} {path} {header:?}: {status}");
        }
    }

    // Another user cannot read the secret, which has the same effect as a missing file.
    let secret = tricord.data_dir().join("rpc.secret");
    let copy = tricord.dir().join("copy");
    assert_eq!(secret.metadata()?.permissions().mode() & 0o777, 0o600);
    std::fs::rename(&secret, &copy)?;

    let list_tokens = ["tenant", "tokens", "--metadata", tricord.rpc()];
    run_tricord(&list_tokens).await?;

    let settings =
        json!({"administrator": {"name": "owner", "password": "a long password"}, "anonymous_writes": true});
    tricord.client().put_json("/api/v1/admin/sign-in", &settings).await?.success()?;
    check_failure(&list_tokens, "RPC secret is missing").await?;

    let secret_flag = format!("--rpc-secret-file={}", copy.display());
    run_tricord(&[&list_tokens[..], &[secret_flag.as_str()]].concat()).await?;

    // A command finds the secret by itself.
    std::fs::rename(&copy, &secret)?;
    run_tricord(&list_tokens).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn optional_secret_admits_every_caller_with_a_warning() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let builder = SingleProcess::builder(BINARY).flags(["--shards=1", "--rpc-secret-optional"]);
    let tricord = builder.flags(write_auth_files(dir.path())?).start().await?;
    std::fs::remove_file(tricord.data_dir().join("rpc.secret"))?;

    eventually(START_TIMEOUT, || async {
        let status = run_tricord(&["cluster", "status", "--metadata", tricord.rpc()]).await?;
        ensure!(status.contains("internal RPC accepts calls without a secret"), "{status}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_process_with_authentication_needs_an_rpc_credential() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [web_config, access] = write_auth_files(dir.path())?;

    let args = ["proxy", "--metadata=127.0.0.1:1", "--http-listen=127.0.0.1:0", &web_config, &access];
    check_failure(&args, "--rpc-secret-file").await?;

    // A single process with sign-in must not open its port when it joins a cluster.
    std::fs::write(dir.path().join("SIGN_IN"), "true")?;
    let data_dir = format!("--data-dir={}", dir.path().display());
    let listeners =
        ["http", "rpc", "otlp-grpc", "otlp-http"].map(|name| format!("--{name}-listen=127.0.0.1:0"));
    let mut args = vec!["all", "--metadata=127.0.0.1:1", data_dir.as_str()];
    args.extend(listeners.iter().map(String::as_str));
    check_failure(&args, "--rpc-secret-file").await
}

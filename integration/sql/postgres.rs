//! Tests of the PostgreSQL protocol with real clients: psql, psycopg, asyncpg, SQLAlchemy, pandas, ADBC, ODBC and JDBC.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;
use tricord_testkit::{SingleProcess, eventually, free_ports};

use super::support::BINARY;
use crate::api::otel_sdk::run_script;
use crate::security::web_config::write_certificate;

/// The bcrypt hash of the password `secret`.
const PASSWORD_HASH: &str = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";

/// Starts a server with one sample of `orders` in each of three tenants. Returns it and its PostgreSQL port.
async fn start_server() -> Result<(SingleProcess, String)> {
    let [port] = free_ports::<1>()?;
    let flags = [format!("--postgres-listen=127.0.0.1:{port}")];
    let tricord = SingleProcess::builder(BINARY).flags(flags).start().await?;
    for (tenant, value) in [("default", 1), ("shop", 2), ("pay", 3)] {
        tricord.client().with_tenant(tenant).import(&format!("orders{{job=\"web\"}} {value}\n")).await?;
    }
    Ok((tricord, port.to_string()))
}

/// Runs a script that fails on the first unexpected result.
async fn run_python(script: &'static str, arguments: Vec<String>) -> Result<()> {
    let run = move || run_script(script, &arguments.iter().map(String::as_str).collect::<Vec<_>>());
    tokio::task::spawn_blocking(run).await?.context(script)?;
    Ok(())
}

async fn run_jdbc(port: &str) -> Result<()> {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("integration/clients/PostgresJdbc.java");
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", "/usr/share/java/postgresql.jar"]).arg(source).arg(port);
    let output = java.output().await.context("cannot run java (`make test-all` installs it)")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// Opens a session, sends `bytes`, and returns everything that the server sends until it closes the connection.
pub(crate) async fn exchange(port: &str, bytes: &[u8]) -> Result<String> {
    let mut socket = TcpStream::connect(format!("127.0.0.1:{port}")).await?;
    socket.write_all(&[b"\0\0\0\x12\0\x03\0\0user\0ann\0\0".as_slice(), bytes].concat()).await?;
    let mut response = Vec::new();
    tokio::time::timeout(Duration::from_secs(30), socket.read_to_end(&mut response)).await??;
    Ok(String::from_utf8_lossy(&response).into_owned())
}

async fn ensure_response_has(port: &str, query: &str, expected: &str) -> Result<()> {
    let length = u32::try_from(query.len() + 5)?.to_be_bytes();
    let response =
        exchange(port, &[b"Q".as_slice(), &length, query.as_bytes(), b"\0X\0\0\0\x04"].concat()).await?;
    ensure!(response.contains(expected), "{response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java and the Python clients"]
async fn real_clients_bind_parameters_read_types_and_cancel() -> Result<()> {
    let (tricord, port) = start_server().await?;
    let shop = tricord.client().with_tenant("shop");
    shop.request("PUT", "/api/v1/tags/owners", "service,team\nweb,pay\n").await?.success()?;

    let (psql, psycopg, asyncpg, dataframes, jdbc) = tokio::join!(
        run_python("postgres_psql.py", vec![port.clone()]),
        run_python("postgres_psycopg.py", vec![port.clone()]),
        run_python("postgres_asyncpg.py", vec![port.clone()]),
        run_python("postgres_dataframes.py", vec![port.clone()]),
        run_jdbc(&port),
    );
    let failures: Vec<String> = [psql, psycopg, asyncpg, dataframes, jdbc]
        .into_iter()
        .filter_map(Result::err)
        .map(|error| format!("{error:#}"))
        .collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_return_rows_limit_messages_and_end_at_shutdown() -> Result<()> {
    let (mut tricord, port) = start_server().await?;

    ensure_response_has(&port, "SELECT 'rows: ' || count(*) FROM samples", "rows: 1").await?;

    tricord.client().import("traces_spanmetrics_outage_intervals_total 1\n").await?;
    let query = "SELECT count(*) FROM samples WHERE name = 'traces_spanmetrics_calls_total'";
    eventually(Duration::from_secs(60), || ensure_response_has(&port, query, "shard was unavailable"))
        .await?;

    // A message is rejected by its announced length, before its body arrives.
    let response = exchange(&port, b"Q\x10\0\0\0").await?;
    ensure!(response.contains("C54000"), "{response:?}");

    // An idle session does not delay the shutdown.
    let mut idle = TcpStream::connect(format!("127.0.0.1:{port}")).await?;
    idle.write_all(b"\0\0\0\x12\0\x03\0\0user\0ann\0\0").await?;
    ensure!(idle.read_u8().await? == b'R');
    ensure!(tricord.terminate().await?.success());
    let mut response = Vec::new();
    idle.read_to_end(&mut response).await?;
    ensure!(String::from_utf8_lossy(&response).contains("C57P01"), "{response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the Python clients"]
async fn credentials_and_tls_restrict_clients_to_their_tenants() -> Result<()> {
    let (mut tricord, port) = start_server().await?;
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let (web, access) = (dir.path().join("web.yaml"), dir.path().join("access.yaml"));
    let users = format!("basic_auth_users: {{ann: '{PASSWORD_HASH}', sender: '{PASSWORD_HASH}'}}\n");
    fs::write(&web, &users)?;
    fs::write(&access, "")?;
    tricord.terminate().await?;
    let flags = [format!("--web-config={}", web.display()), format!("--access={}", access.display())];
    tricord.restart_with(&[&flags[0], &flags[1]]).await?;

    // The limit on messages is lower before authentication.
    let response = exchange(&port, b"p\0\x01\0\0").await?;
    ensure!(response.contains("C54000"), "{response:?}");

    // The readiness check of the restart does not use TLS, so TLS is enabled afterwards.
    fs::write(&web, format!("{users}tls_server_config: {{cert_file: cert.pem, key_file: key.pem}}\n"))?;
    run_python("postgres_access.py", vec![port, dir.path().display().to_string()]).await
}

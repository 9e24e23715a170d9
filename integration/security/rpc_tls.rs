//! Tests of mutual TLS for internal RPC: enabling it with a rolling restart, and authorizing calls by
//! certificate role.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{TestClient, TestProcess, eventually, free_base_port};

use crate::BINARY;
use crate::faults::run_tricord;
use crate::security::web_config::{write_certificate, write_certificates};

const TIMEOUT: Duration = Duration::from_secs(60);
const ROLES: [&str; 4] = ["metadata", "querier", "ingester", "proxy"];

/// One process of each role.
struct TlsCluster {
    dir: PathBuf,
    base_port: u16,
    processes: Vec<TestProcess>,
}

impl TlsCluster {
    /// Returns the HTTP or RPC address of the role at this index in `ROLES`.
    fn address(&self, role_index: usize, is_rpc: bool) -> String {
        format!("127.0.0.1:{}", self.base_port + 2 * role_index as u16 + u16::from(is_rpc))
    }

    fn client(&self, role_index: usize) -> TestClient {
        TestClient::new(&self.address(role_index, false))
    }

    fn start(&self, role_index: usize, flags: &[String]) -> Result<TestProcess> {
        let mut args = vec![
            ROLES[role_index].to_owned(),
            format!("--data-dir={}", self.dir.join(ROLES[role_index]).display()),
            format!("--http-listen={}", self.address(role_index, false)),
            format!("--rpc-listen={}", self.address(role_index, true)),
            "--otlp-grpc-listen=127.0.0.1:0".to_owned(),
            "--otlp-http-listen=127.0.0.1:0".to_owned(),
        ];
        if role_index > 0 {
            args.push(format!("--metadata={}", self.address(0, true)));
        }
        args.extend_from_slice(flags);
        TestProcess::start(
            ROLES[role_index],
            Path::new(BINARY),
            &args,
            &self.dir.join(format!("{}.log", ROLES[role_index])),
        )
    }

    /// Runs a `tricord cluster` command and returns whether it succeeded.
    fn run_cluster_command(&self, arguments: &[&str], flags: &[String]) -> Result<bool> {
        let mut command = Command::new(BINARY);
        command.arg("cluster").args(arguments).args(["--metadata", &self.address(0, true)]).args(flags);
        Ok(command.output()?.status.success())
    }

    /// Writes a value and waits until a query returns it.
    async fn check_write_and_read(&self, value: u32) -> Result<()> {
        let (ingester, proxy) = (self.client(2), self.client(3));
        let sample = format!("kept {value}\n");
        eventually(TIMEOUT, || ingester.import(&sample)).await?;
        let is_readable = async || {
            let found = proxy.value("kept", None).await?;
            ensure!(found == f64::from(value), "{found}");
            Ok(())
        };
        eventually(TIMEOUT, is_readable).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_enables_tls_without_downtime() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let file = dir.path().join("rpc.yaml");
    let set_client_auth = |auth_type: &str| {
        let tls = "cert_file: cert.pem, key_file: key.pem, client_ca_file: ca.pem";
        fs::write(&file, format!("tls_server_config: {{{tls}, client_auth_type: {auth_type}}}"))
    };
    set_client_auth("VerifyClientCertIfGiven")?;
    let flags = [format!("--rpc-tls={}", file.display())];
    let mut cluster =
        TlsCluster { dir: dir.path().to_owned(), base_port: free_base_port(8)?, processes: Vec::new() };
    for role_index in 0..ROLES.len() {
        let process = cluster.start(role_index, &[])?;
        cluster.processes.push(process);
        if role_index == 1 {
            let init = async || {
                let is_initialized = cluster.run_cluster_command(
                    &["init", "--replicas", "1", "--min-insync", "1", "--if-absent"],
                    &[],
                )?;
                ensure!(is_initialized, "no cluster yet");
                Ok(())
            };
            eventually(TIMEOUT, init).await?;
        }
    }
    cluster.check_write_and_read(1).await?;
    // During the rolling restart, processes with and without certificates call each other.
    for role_index in [1, 3, 0, 2] {
        cluster.processes[role_index].terminate(TIMEOUT).await?.context("the process did not exit")?;
        cluster.processes[role_index] = cluster.start(role_index, &flags)?;
        cluster.check_write_and_read(10 + role_index as u32).await.context(ROLES[role_index])?;
    }
    ensure!(
        cluster.run_cluster_command(&["status"], &[])?,
        "a client without a certificate should still be accepted"
    );
    set_client_auth("RequireAndVerifyClientCert")?;
    let is_rejected = async || {
        let result = run_tricord(&["cluster", "status", "--metadata", &cluster.address(0, true)]).await;
        let error = result.err().context("a client without a certificate is still accepted")?;
        ensure!(error.to_string().contains("uses TLS and needs --rpc-tls"), "{error}");
        Ok(())
    };
    eventually(TIMEOUT, is_rejected).await?;
    ensure!(cluster.run_cluster_command(&["status"], &flags)?, "a client with a certificate was rejected");
    cluster.check_write_and_read(20).await?;
    // New connections must now present a certificate.
    for role_index in [3, 1] {
        cluster.processes[role_index].kill().await?;
        cluster.processes[role_index] = cluster.start(role_index, &flags)?;
    }
    cluster.check_write_and_read(21).await
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_grants_only_the_permissions_of_its_role() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let identity = |role: &str| (format!("{role}-"), format!("spiffe://example.org/ns/tricord-{role}"));
    let identities: Vec<(String, String)> = ROLES.into_iter().chain(["admin"]).map(identity).collect();
    let identities: Vec<(&str, Option<&str>)> =
        identities.iter().map(|(name, uri)| (name.as_str(), Some(uri.as_str()))).collect();
    write_certificates(dir.path(), &identities)?;
    let flags = |role: &str| -> Result<Vec<String>> {
        let file = dir.path().join(format!("{role}.yaml"));
        let tls = format!("cert_file: {role}-cert.pem, key_file: {role}-key.pem, client_ca_file: ca.pem");
        fs::write(
            &file,
            format!("tls_server_config: {{{tls}, client_auth_type: RequireAndVerifyClientCert}}"),
        )?;
        Ok(vec![format!("--rpc-tls={}", file.display())])
    };
    let mut cluster =
        TlsCluster { dir: dir.path().to_owned(), base_port: free_base_port(8)?, processes: Vec::new() };
    for (role_index, name) in ROLES.into_iter().enumerate() {
        let process = cluster.start(role_index, &flags(name)?)?;
        cluster.processes.push(process);
    }
    let init = ["init", "--replicas", "1", "--min-insync", "1", "--if-absent"];
    ensure!(
        !cluster.run_cluster_command(&init, &flags("ingester")?)?,
        "an ingester certificate was allowed to create a cluster"
    );
    let create_cluster = async || {
        ensure!(cluster.run_cluster_command(&init, &flags("admin")?)?, "no cluster yet");
        Ok(())
    };
    eventually(TIMEOUT, create_cluster).await?;
    cluster.check_write_and_read(1).await?;
    ensure!(
        !cluster.run_cluster_command(&["limits", "shop", "--rate", "1"], &flags("proxy")?)?,
        "a proxy certificate was allowed to set limits"
    );
    ensure!(
        cluster.run_cluster_command(&["limits", "shop", "--rate", "1"], &flags("admin")?)?,
        "the admin certificate was not allowed to set limits"
    );
    Ok(())
}

//! Tests of mutual TLS for internal RPC: enabling it with a rolling restart, and authorizing calls by
//! certificate role.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tricord_testkit::{Client, Process, eventually, free_base_port};

use crate::security::web_config::{write_certificate, write_certificates};

const BINARY: &str = env!("CARGO_BIN_EXE_tricord");
const LIMIT: Duration = Duration::from_secs(60);
const ROLES: [&str; 4] = ["metadata", "querier", "ingester", "proxy"];

/// One process of each role.
struct Cluster {
    dir: PathBuf,
    port: u16,
    processes: Vec<Process>,
}

impl Cluster {
    /// Returns the HTTP or RPC address of the role at this index in `ROLES`.
    fn address(&self, role: usize, is_rpc: bool) -> String {
        format!("127.0.0.1:{}", self.port + 2 * role as u16 + u16::from(is_rpc))
    }

    fn client(&self, role: usize) -> Client {
        Client::new(&self.address(role, false))
    }

    fn start(&self, role: usize, flags: &[String]) -> Result<Process> {
        let mut args = vec![
            ROLES[role].to_owned(),
            format!("--data-dir={}", self.dir.join(ROLES[role]).display()),
            format!("--http-listen={}", self.address(role, false)),
            format!("--rpc-listen={}", self.address(role, true)),
            "--otlp-grpc-listen=127.0.0.1:0".to_owned(),
            "--otlp-http-listen=127.0.0.1:0".to_owned(),
        ];
        if role > 0 {
            args.push(format!("--metadata={}", self.address(0, true)));
        }
        args.extend_from_slice(flags);
        Process::start(ROLES[role], Path::new(BINARY), &args, &self.dir.join(format!("{}.log", ROLES[role])))
    }

    /// Runs a `tricord cluster` command and returns whether it succeeded.
    fn ask(&self, arguments: &[&str], flags: &[String]) -> Result<bool> {
        let mut command = Command::new(BINARY);
        command.arg("cluster").args(arguments).args(["--metadata", &self.address(0, true)]).args(flags);
        Ok(command.output()?.status.success())
    }

    /// Writes a value and waits until a query returns it.
    async fn works(&self, value: u32) -> Result<()> {
        let (ingester, proxy) = (self.client(2), self.client(3));
        let sample = format!("kept {value}\n");
        eventually(LIMIT, || ingester.import(&sample)).await?;
        let is_there = async || {
            let found = proxy.value("kept", None).await?;
            ensure!(found == f64::from(value), "{found}");
            Ok(())
        };
        eventually(LIMIT, is_there).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_gets_certificates_without_a_stop() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let file = dir.path().join("rpc.yaml");
    let say = |asked: &str| {
        let tls = "cert_file: cert.pem, key_file: key.pem, client_ca_file: ca.pem";
        fs::write(&file, format!("tls_server_config: {{{tls}, client_auth_type: {asked}}}"))
    };
    say("VerifyClientCertIfGiven")?;
    let flags = [format!("--rpc-tls={}", file.display())];
    let mut cluster = Cluster { dir: dir.path().to_owned(), port: free_base_port(8)?, processes: Vec::new() };
    for role in 0..ROLES.len() {
        let process = cluster.start(role, &[])?;
        cluster.processes.push(process);
        if role == 1 {
            let init = async || {
                let is_there =
                    cluster.ask(&["init", "--replicas", "1", "--min-insync", "1", "--if-absent"], &[])?;
                ensure!(is_there, "no cluster yet");
                Ok(())
            };
            eventually(LIMIT, init).await?;
        }
    }
    cluster.works(1).await?;
    // During the rolling restart, processes with and without certificates call each other.
    for role in [1, 3, 0, 2] {
        cluster.processes[role].terminate(LIMIT).await?.context("it does not end")?;
        cluster.processes[role] = cluster.start(role, &flags)?;
        cluster.works(10 + role as u32).await.context(ROLES[role])?;
    }
    ensure!(cluster.ask(&["status"], &[])?, "who has no certificate may still come in");
    say("RequireAndVerifyClientCert")?;
    let is_refused = async || {
        ensure!(!cluster.ask(&["status"], &[])?, "who has no certificate comes in");
        Ok(())
    };
    eventually(LIMIT, is_refused).await?;
    ensure!(cluster.ask(&["status"], &flags)?, "who has one does not");
    cluster.works(20).await?;
    // New connections must now present a certificate.
    for role in [3, 1] {
        cluster.processes[role].kill().await?;
        cluster.processes[role] = cluster.start(role, &flags)?;
    }
    cluster.works(21).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_allows_what_its_role_needs() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let named = |role: &str| (format!("{role}-"), format!("spiffe://example.org/ns/tricord-{role}"));
    let all: Vec<(String, String)> = ROLES.into_iter().chain(["admin"]).map(named).collect();
    let all: Vec<(&str, Option<&str>)> =
        all.iter().map(|(name, uri)| (name.as_str(), Some(uri.as_str()))).collect();
    write_certificates(dir.path(), &all)?;
    let flags = |role: &str| -> Result<Vec<String>> {
        let file = dir.path().join(format!("{role}.yaml"));
        let tls = format!("cert_file: {role}-cert.pem, key_file: {role}-key.pem, client_ca_file: ca.pem");
        fs::write(
            &file,
            format!("tls_server_config: {{{tls}, client_auth_type: RequireAndVerifyClientCert}}"),
        )?;
        Ok(vec![format!("--rpc-tls={}", file.display())])
    };
    let mut cluster = Cluster { dir: dir.path().to_owned(), port: free_base_port(8)?, processes: Vec::new() };
    for (role, name) in ROLES.into_iter().enumerate() {
        let process = cluster.start(role, &flags(name)?)?;
        cluster.processes.push(process);
    }
    let init = ["init", "--replicas", "1", "--min-insync", "1", "--if-absent"];
    ensure!(!cluster.ask(&init, &flags("ingester")?)?, "an ingester creates a cluster");
    let created = async || {
        ensure!(cluster.ask(&init, &flags("admin")?)?, "no cluster yet");
        Ok(())
    };
    eventually(LIMIT, created).await?;
    cluster.works(1).await?;
    ensure!(!cluster.ask(&["limits", "shop", "--rate", "1"], &flags("proxy")?)?, "a proxy sets limits");
    ensure!(cluster.ask(&["limits", "shop", "--rate", "1"], &flags("admin")?)?, "nobody does");
    Ok(())
}

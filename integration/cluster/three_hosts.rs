//! Follows the manual's steps for a secure cluster of three hosts behind HAProxy. Each host is a loopback address.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tricord_testkit::{TestProcess, eventually, free_ports, items};

use crate::BINARY;
use crate::faults::run_tricord;
use crate::rules::always_firing_rules;
use crate::security::access::PASSWORD_HASH;
use crate::security::web_config::https_client;
use crate::server::manual::code_blocks;

const TIMEOUT: Duration = Duration::from_secs(90);
const ALERT_COUNT: usize = 12;
const OPERATOR_ACCESS: &str = "users: {operator: {tenants: ['*'], rights: [read, write, admin]}}\n";
const HOSTS: [(&str, &str); 3] = [("a", "127.0.0.2"), ("b", "127.0.0.3"), ("c", "127.0.0.4")];

/// Replaces the host names and ports of the manual with those of the test.
fn localize(text: &str, ports: [u16; 4]) -> String {
    let hosts = HOSTS.map(|(zone, address)| (format!("host-{zone}.example.com"), address.to_owned()));
    let ports = [7300, 7301, 4317, 4318]
        .into_iter()
        .zip(ports)
        .map(|(old, new)| (format!(":{old}"), format!(":{new}")));
    hosts.into_iter().chain(ports).fold(text.to_owned(), |text, (old, new)| text.replace(&old, &new))
}

fn manual_file(name: &str) -> Result<String> {
    let mut blocks = code_blocks("yaml")?.into_iter().filter(|block| block.page == "docs/operate/cluster.md");
    Ok(blocks
        .find(|block| block.text.starts_with(&format!("# /etc/tricord/{name}")))
        .context("no such block")?
        .text)
}

/// Creates each certificate separately, so that the CA must be reused.
async fn start_host(root: &Path, zone: &str, address: &str, ports: [u16; 4]) -> Result<TestProcess> {
    let into = format!("--into={}/tls", root.display());
    run_tricord(&["cluster", "certificates", &into, "--alias=127.0.0.1", address]).await?;

    let dir = root.join(zone);
    let settings = manual_file("tricord.yaml")?
        .replace("advertise: host-a", &format!("advertise: host-{zone}"))
        .replace("zone: a", &format!("zone: {zone}"))
        .replace("0.0.0.0", address)
        .replace("/etc/tricord", &dir.to_string_lossy());
    fs::create_dir(&dir)?;
    fs::rename(root.join("tls").join(address), dir.join("tls"))?;
    fs::write(dir.join("tricord.yaml"), localize(&settings, ports))?;
    fs::write(dir.join("web.yaml"), manual_file("web.yaml")?.replace("HASH", PASSWORD_HASH))?;
    fs::write(root.join("rules.yaml"), always_firing_rules(ALERT_COUNT))?;

    fs::write(dir.join("access.yaml"), OPERATOR_ACCESS)?;

    let args = [
        "all".to_owned(),
        format!("--access={}/access.yaml", dir.display()),
        format!("--rule-files={}/rules.yaml", root.display()),
        format!("--config={}/tricord.yaml", dir.display()),
        format!("--data-dir={}/data", dir.display()),
    ];
    TestProcess::start(zone, Path::new(BINARY), &args, &dir.join("log"))
}

fn start_haproxy(root: &Path, ports: [u16; 4]) -> Result<TestProcess> {
    let config = include_str!("../../deploy/packages/haproxy.cfg")
        .replace("bind :", "bind 127.0.0.1:")
        .replace("/etc/haproxy/tricord-ca.crt", &root.join("ca.pem").to_string_lossy());
    let path = root.join("haproxy.cfg");
    fs::write(&path, localize(&config, ports))?;

    let args = ["-db", "-n", "100", "-f", &path.to_string_lossy()].map(str::to_owned);
    TestProcess::start_with_exact_args("haproxy", Path::new("haproxy"), &args, &root.join("haproxy.log"))
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs HAProxy"]
async fn secure_cluster_serves_clients_while_a_host_hangs() -> Result<()> {
    let root = tempfile::tempdir()?;
    let ports = free_ports()?;
    let mut hosts = Vec::new();
    for (zone, address) in HOSTS {
        hosts.push(start_host(root.path(), zone, address, ports).await?);
    }

    let config = format!("--config={}/b/tricord.yaml", root.path().display());
    let check = ["cluster", "status", "--check", &config];
    eventually(TIMEOUT, || run_tricord(&check)).await?;
    let member = localize("--metadata=host-a.example.com:7301", ports);
    ensure!(run_tricord(&["cluster", "status", &member]).await.is_err(), "RPCs need no certificate");

    fs::copy(root.path().join("tls/ca.crt"), root.path().join("ca.pem"))?;
    let haproxy = start_haproxy(root.path(), ports)?;
    let send = async |path: &str, body: &'static str, password: &str| {
        let request = https_client(root.path())?.post(localize(&format!("https://127.0.0.1{path}"), ports));
        let request =
            request.basic_auth("operator", Some(password)).header("Content-Type", "application/json");
        let response = request.body(body).timeout(Duration::from_secs(10)).send().await?;
        anyhow::Ok(response.error_for_status()?.text().await?)
    };
    let write = || send(":7300/api/v1/import/prometheus", "answer 42\n", "secret");
    eventually(TIMEOUT, write).await.with_context(|| haproxy.log())?;
    ensure!(send(":7300/api/v1/query?query=answer", "", "wrong").await.is_err());

    // The hosts request the state of rules from each other over TLS.
    for (_, address) in HOSTS {
        let url = localize(&format!("https://{address}:7300/api/v1/alerts"), ports);
        eventually(TIMEOUT, || async {
            let request = https_client(root.path())?.get(&url).basic_auth("operator", Some("secret"));
            let listing: Value = request.send().await?.json().await?;
            ensure!(items(&listing["data"]["alerts"]).len() == ALERT_COUNT, "{address}: {listing}");
            Ok(())
        })
        .await?;
    }

    // A token that only one host accepts is reported.
    let token =
        format!("tokens: {{old: {{sha256: [{}], tenants: [default], rights: [read]}}}}", "a".repeat(64));
    fs::write(root.path().join("c/access.yaml"), format!("{OPERATOR_ACCESS}{token}"))?;
    eventually(TIMEOUT, || async {
        let status = run_tricord(&["cluster", "status", &config]).await?;
        ensure!(status.contains("`access` on 127.0.0.4"), "{status}");
        Ok(())
    })
    .await?;
    fs::write(root.path().join("c/access.yaml"), OPERATOR_ACCESS)?;
    eventually(TIMEOUT, || run_tricord(&check)).await?;

    hosts[0].pause()?;
    // Each request has a new connection, so these would reach all hosts.
    eventually(TIMEOUT, async || {
        for _ in HOSTS {
            write().await?;
            send(":4318/v1/logs", "{}", "secret").await?;
            ensure!(send(":7300/api/v1/query?query=answer", "", "secret").await?.contains("\"42\""));
        }
        Ok(())
    })
    .await?;
    ensure!(run_tricord(&check).await.is_err(), "the check ignores the hanging host");
    Ok(())
}

/// A filter ignores unknown names, so a renamed test would silently leave the sample.
#[test]
fn test_lists_name_existing_tests() -> Result<()> {
    let lists = [include_str!("../three_hosts/excluded.txt"), include_str!("../three_hosts/sample.txt")];
    let names =
        lists.into_iter().flat_map(str::lines).filter(|line| !line.is_empty() && !line.starts_with('#'));

    for name in names {
        let (module, test) = name.rsplit_once("::").with_context(|| format!("{name} has no module"))?;
        let path = format!("{}/integration/{}.rs", env!("CARGO_MANIFEST_DIR"), module.replace("::", "/"));
        let source = fs::read_to_string(path).with_context(|| format!("{name}: no such module"))?;
        ensure!(test.is_empty() || source.contains(&format!("fn {test}(")), "{name}: no such test");
    }
    Ok(())
}

//! Tests of the Prometheus web configuration file on the client ports: basic authentication, TLS and
//! certificate reloads, with real clients.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};
use tricord_testkit::{SingleProcess, TestProcess, eventually, free_ports};

use crate::BINARY;
use crate::api::otel_sdk::run_script;
use crate::prometheus_process::spawn_prometheus;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The bcrypt hash of the password `secret`.
const PASSWORD_HASH: &str = "$2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW";

/// Writes a CA certificate and a localhost certificate signed by it.
pub(crate) fn write_certificate(dir: &Path) -> Result<()> {
    write_certificates(dir, &[("", None)])
}

/// Writes a CA certificate and one signed localhost certificate per identity. An identity is a file name
/// prefix and an optional URI SAN.
pub(crate) fn write_certificates(dir: &Path, identities: &[(&str, Option<&str>)]) -> Result<()> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // The CA needs a distinct name, or clients would treat the certificates that it signs as self-signed.
    params.distinguished_name.push(DnType::CommonName, "authority");
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate()?)?;
    fs::write(dir.join("ca.pem"), ca.pem())?;
    for (name, uri) in identities {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()])?;
        if let Some(uri) = uri {
            params.subject_alt_names.push(SanType::URI((*uri).try_into()?));
        }
        let certificate = params.signed_by(&key, &ca)?;
        fs::write(dir.join(format!("{name}key.pem")), key.serialize_pem())?;
        fs::write(dir.join(format!("{name}cert.pem")), certificate.pem())?;
    }
    Ok(())
}

/// Returns an HTTPS client that trusts only the CA in `dir`.
pub(crate) fn https_client(dir: &Path) -> Result<reqwest::Client> {
    let ca = reqwest::Certificate::from_pem(&fs::read(dir.join("ca.pem"))?)?;
    // Disable connection pooling, so that every request sees the server's current certificate.
    Ok(tricord_testkit::http_client_builder().tls_certs_only([ca]).pool_max_idle_per_host(0).build()?)
}

async fn ensure_metric_line(text: impl Future<Output = Result<String>>, line: &str) -> Result<()> {
    let text = text.await?;
    ensure!(text.lines().any(|candidate| candidate == line), "no {line} in {text}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus and the Python clients"]
async fn real_clients_authenticate_across_tls_reloads() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let file = dir.path().join("web.yaml");
    let users = format!("basic_auth_users:\n  ann: {PASSWORD_HASH}\n");
    fs::write(&file, &users)?;
    let tricord =
        SingleProcess::builder(BINARY).flags([format!("--web-config={}", file.display())]).start().await?;
    let response = tricord.client().get("/api/v1/query", &[("query", "1")]).await?;
    ensure!(response.status == 401, "{}", response.text());

    // TLS can be enabled without a restart.
    fs::write(&file, format!("{users}tls_server_config:\n  cert_file: cert.pem\n  key_file: key.pem\n"))?;
    let (address, client) = (format!("https://{}", tricord.http()), https_client(dir.path())?);
    let metrics = |client: reqwest::Client| {
        let request = client.get(format!("{address}/metrics")).basic_auth("ann", Some("secret"));
        async move { Ok(request.send().await?.error_for_status()?.text().await?) }
    };
    let reload_succeeded = "tricord_web_config_last_reload_successful 1";
    eventually(TIMEOUT, || ensure_metric_line(metrics(client.clone()), reload_succeeded)).await?;
    ensure!(tricord.client().ready().await.is_err(), "the server still accepts plaintext requests");

    // Export with an OpenTelemetry SDK over gRPC, first with the correct password and then with an incorrect
    // one.
    let (ca_path, grpc) =
        (dir.path().join("ca.pem").display().to_string(), format!("https://{}", tricord.otlp_grpc()));
    let sent = run_script("otel_secure.py", &[&grpc, &ca_path, "ann:secret", "shop"])?;
    ensure!(sent["result"] == "SUCCESS", "{sent}");
    let rejected = run_script("otel_secure.py", &[&grpc, &ca_path, "ann:wrong", "shop"]);
    let rejected = rejected.err().context("an incorrect password was accepted")?.to_string();
    ensure!(rejected.contains("UNAUTHENTICATED"), "{rejected}");
    let trace = format!("{address}/tempo/api/traces/{}", sent["trace_id"].as_str().context("no id")?);
    let trace = client.get(&trace).basic_auth("ann", Some("secret")).send().await?.error_for_status()?;
    ensure!(
        trace.bytes().await?.windows(11).any(|part| part == b"GET /secure"),
        "the trace does not contain the exported span"
    );

    // Debian's Prometheus writes samples, and `tricord query` reads them.
    let _prometheus = start_remote_writing_prometheus(dir.path(), &address)?;
    let url = address.replace("https://", "https://ann:secret@");
    let run_query = || async {
        let output = Command::new(BINARY)
            .args(["query", "--url", &url, "count(prometheus_build_info)"])
            .env("SSL_CERT_FILE", &ca_path)
            .output()?;
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success() && stdout.contains('1'),
            "{stdout}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(())
    };
    eventually(TIMEOUT, run_query).await?;

    // A renewed certificate from a new CA is loaded. An invalid key is rejected.
    write_certificate(dir.path())?;
    let renewed = https_client(dir.path())?;
    eventually(TIMEOUT, || ensure_metric_line(metrics(renewed.clone()), reload_succeeded)).await?;
    ensure!(metrics(client).await.is_err(), "the previous certificate is still served");
    fs::write(dir.path().join("key.pem"), "no key")?;
    let reload_failed = reload_succeeded.replace(" 1", " 0");
    eventually(TIMEOUT, || ensure_metric_line(metrics(renewed.clone()), &reload_failed)).await?;
    let log = tricord.log();
    ensure!(log.contains("keeping the previous configuration") && !log.contains("secret"), "{log}");
    Ok(())
}

/// Starts a Prometheus that scrapes itself and remote-writes to `address`.
fn start_remote_writing_prometheus(dir: &Path, address: &str) -> Result<TestProcess> {
    let [port] = free_ports::<1>()?;
    let listen_address = format!("127.0.0.1:{port}");
    let config = format!(
        "global: {{scrape_interval: 1s}}\n\
         scrape_configs: [{{job_name: self, static_configs: [{{targets: ['{listen_address}']}}]}}]\n\
         remote_write: [{{url: '{address}/api/v1/write', tls_config: {{ca_file: ca.pem}}, \
         basic_auth: {{username: ann, password: secret}}}}]\n"
    );
    let file = dir.join("prometheus.yml");
    fs::write(&file, config)?;
    Ok(spawn_prometheus(&file, port, &[])?.0)
}

#[test]
#[ignore = "needs Prometheus"]
fn web_config_validation_matches_promtool() -> Result<()> {
    let dir = tempfile::tempdir()?;
    write_certificate(dir.path())?;
    let tls = |extra: &str| format!("tls_server_config: {{cert_file: cert.pem, key_file: key.pem{extra}}}");
    let cases = [
        (String::new(), true),
        (tls(""), true),
        (tls(", client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca.pem"), true),
        (tls(", cipher_suites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256], min_version: TLS13"), true),
        (tls(", curve_preferences: [CurveP256]"), true),
        (format!("basic_auth_users: {{ann: '{PASSWORD_HASH}'}}"), true),
        ("http_server_config: {headers: {X-Frame-Options: deny}}".to_owned(), true),
        (tls(", client_ca_file: ca.pem"), false),
        (tls(", client_auth_type: Perhaps"), false),
        (tls(", client_auth_type: RequireAndVerifyClientCert, client_ca_file: none.pem"), false),
        (tls(", cipher_suites: [MINE]"), false),
        (tls(", curve_preferences: [MINE]"), false),
        (tls(", min_version: TLS111"), false),
        (tls(", more: 1"), false),
        ("tls_server_config: {cert_file: cert.pem}".to_owned(), false),
        ("tls_server_config: {cert_file: none.pem, key_file: key.pem}".to_owned(), false),
        ("tls_server_config: {cert_file: cert.pem, key_file: ca.pem}".to_owned(), false),
        ("basic_auth_users: {ann: secret}".to_owned(), false),
        ("http_server_config: {headers: {X-Frame-Options: perhaps}}".to_owned(), false),
        ("http_server_config: {headers: {X-Mine: a}}".to_owned(), false),
        ("unknown: 1".to_owned(), false),
    ];
    for (text, is_valid) in cases {
        let file = dir.path().join("web.yaml");
        fs::write(&file, &text)?;
        let theirs = Command::new("promtool").args(["check", "web-config"]).arg(&file).output()?;
        let ours = Command::new(BINARY).arg("check-web-config").arg(&file).output()?;
        let our_errors = String::from_utf8_lossy(&ours.stderr);
        ensure!(ours.status.success() == is_valid, "{text}: {our_errors}");
        let their_errors = String::from_utf8_lossy(&theirs.stderr);
        ensure!(theirs.status.success() == is_valid, "promtool differs: {text}: {their_errors}");
    }
    Ok(())
}

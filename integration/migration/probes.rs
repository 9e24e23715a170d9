//! Tests stored HTTP, TCP and certificate probes against servers on loopback.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::Router;
use axum::http::StatusCode;
use axum::response::Redirect;
use axum::routing::get;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tricord_testkit::{SingleProcess, eventually, free_ports};

use crate::BINARY;
use crate::mock_server::serve;

const TIMEOUT: Duration = Duration::from_secs(60);
const JOBS: &str = "/api/v1/admin/scrape-jobs";
/// A response body that a scrape would store.
const BODY: &str = "hidden_metric 1\n";

async fn start_http_server() -> Result<u16> {
    let routes: Router = Router::new()
        .route("/ok", get(|| async { BODY }))
        .route("/moved", get(|| async { Redirect::temporary("/ok") }))
        .route("/broken", get(|| async { (StatusCode::SERVICE_UNAVAILABLE, BODY) }));

    Ok(serve(routes).await?.port())
}

/// Starts a server whose certificate expires at the start of `year`, and returns the settings of its probe.
async fn start_tls_server(year: i32) -> Result<Value> {
    let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()])?;
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    let key = KeyPair::generate()?;
    let certificate = params.self_signed(&key)?;

    let config = ServerConfig::builder_with_provider(Arc::new(tricord_auth::crypto_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivateKeyDer::Pkcs8(key.serialize_der().into()),
        )?;
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let _ = acceptor.accept(socket).await;
        }
    });
    Ok(json!({"targets": address, "tls_config.ca": certificate.pem()}))
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_probes_write_the_metrics_of_the_blackbox_exporter() -> Result<()> {
    let server = SingleProcess::start(BINARY).await?;
    let client = server.client();
    let port = start_http_server().await?;
    let [closed_port] = free_ports::<1>()?;
    let url = |path: &str| format!("http://127.0.0.1:{port}/{path}");

    for (kind, settings) in [
        ("http", json!({"targets": format!("http://me:hidden@127.0.0.1:{port}")})),
        ("http", json!({"targets": url("ok"), "valid_status_codes": "fine"})),
        ("http", json!({"targets": url("ok"), "tls_config.ca": "no certificate"})),
        ("tcp", json!({"targets": "127.0.0.1"})),
    ] {
        let job = json!({"kind": kind, "settings": settings});
        let response = client.put_json(&format!("{JOBS}/invalid"), &job).await?;
        ensure!(response.status == 400 && !response.text().contains("hidden"), "{job}: {}", response.text());
    }

    for (name, kind, mut settings) in [
        ("moved", "http", json!({"targets": url("moved")})),
        ("broken", "http", json!({"targets": url("broken")})),
        ("expected", "http", json!({"targets": url("broken"), "valid_status_codes": "2xx, 503"})),
        ("open", "tcp", json!({"targets": format!("localhost:{port}")})),
        ("closed", "tcp", json!({"targets": format!("127.0.0.1:{closed_port}")})),
        ("valid", "certificate", start_tls_server(3001).await?),
        ("expired", "certificate", start_tls_server(2001).await?),
    ] {
        settings["scrape_interval"] = json!("5s");
        let job = json!({"kind": kind, "settings": settings});
        let path = format!("{JOBS}/{name}");
        eventually(TIMEOUT, || async { client.put_json(&path, &job).await?.success() }).await?;
    }

    for (query, expected) in [
        ("count(up == 1)", 7.0),
        ("count(probe_duration_seconds)", 7.0),
        (r#"sum(probe_success{job=~"moved|expected|open|valid"})"#, 4.0),
        (r#"count(probe_success{job=~"broken|closed|expired"} == 0)"#, 3.0),
        (r#"probe_http_status_code{job="broken"}"#, 503.0),
        (r#"probe_http_redirects{job="moved"}"#, 1.0),
        (r#"year(probe_ssl_earliest_cert_expiry{job="expired"})"#, 2001.0),
        ("absent(hidden_metric)", 1.0),
    ] {
        client.wait_for_value(TIMEOUT, query, expected).await?;
    }

    eventually(TIMEOUT, || async {
        let targets = client.get_json("/api/v1/targets", &[]).await?.to_string();
        ensure!(targets.contains("HTTP status 503") && !targets.contains("hidden"), "{targets}");
        Ok(())
    })
    .await
}

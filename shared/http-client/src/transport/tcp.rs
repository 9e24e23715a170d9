//! Opens a TCP or TLS connection without sending a request.

use std::sync::Arc;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use reqwest::Url;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tower::Service;

use super::{ProxySettings, TransportSettings};
use crate::link_local::CheckedResolver;
use crate::response::describe_causes;

/// Connects to the host and port of `url`. If the host has IPv6 and IPv4 addresses, the faster family wins.
pub(super) async fn connect(settings: &TransportSettings, url: &Url) -> Result<TcpStream, String> {
    if settings.proxy != ProxySettings::Direct {
        return Err("only HTTP requests can use a proxy; remove the proxy settings".to_owned());
    }
    let uri = url.as_str().parse::<Uri>().map_err(|error| format!("invalid address: {error}"))?;

    let connected = if settings.denies_link_local {
        let mut connector = HttpConnector::new_with_resolver(CheckedResolver);
        connector.enforce_http(false);
        connector.call(uri).await
    } else {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.call(uri).await
    };
    Ok(connected.map_err(|error| describe_causes(&error))?.into_inner())
}

/// Completes a TLS handshake with the host of `url`, and closes the connection.
pub(super) async fn handshake(
    settings: &TransportSettings,
    tls: Arc<ClientConfig>,
    url: &Url,
    stream: TcpStream,
) -> Result<(), String> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let name = settings.tls.server_name.clone().or_else(|| ServerName::try_from(host.to_owned()).ok());
    let name = name.ok_or("the host is not a DNS name or IP address")?;

    let connecting = TlsConnector::from(tls).connect(name, stream);
    let mut stream = connecting.await.map_err(|error| describe_causes(&error))?;

    // The server may have closed the connection already.
    let _ = stream.shutdown().await;
    Ok(())
}

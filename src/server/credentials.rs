//! Keeps the client ports up to date with the tokens in the metadata group and the keys of identity
//! providers.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Client;
use reqwest::redirect::{Action, Attempt, Policy};
use serde_json::Value;
use tricord_auth::{Authenticator, KeySource};
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_runtime::redact_url;

use crate::server::process::ProcessContext;

/// Timeout for refreshing the tokens from the metadata group. A client request is blocked during the refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for one request to an identity provider.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of an identity provider's response.
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// Keeps the authenticator of the client ports in sync with the cluster's tokens until shutdown.
pub(crate) fn watch_tokens(process: &mut ProcessContext, cluster: &ClusterHandle) {
    let client_auth = process.client_auth.clone();
    let refresh_cluster = cluster.clone();
    let authenticator = client_auth.clone();
    let refresh = move || -> std::pin::Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(refresh_tokens(refresh_cluster.clone(), authenticator.clone()))
    };
    client_auth.set_credential_sources(Box::new(refresh), Arc::new(|source| Box::pin(fetch_keys(source))));

    let mut maps = cluster.subscribe();
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        loop {
            let map = maps.borrow_and_update().clone();
            client_auth.set_tokens(map.version, &map.credentials);
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                changed = maps.changed() => if changed.is_err() {
                    return Ok(());
                },
            }
        }
    });
}

/// Fetches the current tokens from the metadata group and applies them. Returns whether the fetch succeeded.
async fn refresh_tokens(cluster: ClusterHandle, client_auth: Authenticator) -> bool {
    let Some(map) = cluster.status(REFRESH_TIMEOUT).await.ok().and_then(|status| status.map) else {
        return false;
    };
    client_auth
        .set_tokens(map.version, &map.credentials.into_iter().map(convert::credential_from_proto).collect());
    true
}

/// Fetches an identity provider's signing keys (JWKS). Uses OIDC discovery if no keys URL is configured.
async fn fetch_keys(source: KeySource) -> Result<String, String> {
    let client =
        Client::builder().timeout(FETCH_TIMEOUT).redirect(Policy::custom(key_redirect_policy)).build();
    let client = client.map_err(|error| error.to_string())?;
    let url = match source.keys_url {
        Some(url) => url,
        None => {
            let issuer = source.issuer.trim_end_matches('/');
            let discovery =
                fetch_text(&client, &format!("{issuer}/.well-known/openid-configuration")).await?;
            let discovery: Value = serde_json::from_str(&discovery).map_err(|error| error.to_string())?;
            let url = discovery["jwks_uri"].as_str().ok_or("the OIDC discovery document has no jwks_uri")?;
            url.to_owned()
        }
    };
    KeySource::check_url(&url).map_err(|error| error.to_string())?;
    fetch_text(&client, &url).await
}

/// Follows a redirect only to a URL that is allowed as a key source.
fn key_redirect_policy(attempt: Attempt<'_>) -> Action {
    match KeySource::check_url(attempt.url().as_str()) {
        Ok(()) if attempt.previous().len() <= MAX_REDIRECTS => attempt.follow(),
        Ok(()) => attempt.error("too many redirects"),
        Err(reason) => attempt.error(reason),
    }
}

async fn fetch_text(client: &Client, url: &str) -> Result<String, String> {
    let to_message = |error: reqwest::Error| error.to_string();
    let mut response =
        client.get(url).send().await.and_then(|response| response.error_for_status()).map_err(to_message)?;
    let mut bytes = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(to_message)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_RESPONSE_BYTES {
            return Err(format!(
                "the response from {} exceeds the limit of {MAX_RESPONSE_BYTES} bytes",
                redact_url(url)
            ));
        }
    }
    String::from_utf8(bytes).map_err(|_| format!("the response from {} is not valid UTF-8", redact_url(url)))
}

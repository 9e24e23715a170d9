//! Keeps the client ports up to date with the tokens in the metadata group and the keys of identity
//! providers.

use std::sync::Arc;
use std::time::Duration;

use reqwest::Client;
use reqwest::redirect::{Action, Attempt, Policy};
use serde_json::Value;
use tricord_auth::{Authenticator, KeySource};
use tricord_metadata_client::{Cluster, convert};
use tricord_runtime::redact_url;

use crate::server::process::Process;

/// Timeout for refreshing the tokens from the metadata group. A client request is blocked during the refresh.
const RENEW_LIMIT: Duration = Duration::from_secs(2);
/// Timeout for one request to an identity provider.
const FETCH_LIMIT: Duration = Duration::from_secs(5);
/// Maximum size of an identity provider's response.
const MAX_ANSWER: usize = 1 << 20;
const MAX_REDIRECTS: usize = 5;

/// Keeps the authenticator of the client ports in sync with the cluster's tokens until shutdown.
pub(crate) fn follow(process: &mut Process, cluster: &Cluster) {
    let web = process.web.clone();
    let (asked, asks) = (cluster.clone(), web.clone());
    let renew = move || -> std::pin::Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(renew(asked.clone(), asks.clone()))
    };
    web.ask_elsewhere(Box::new(renew), Arc::new(|source| Box::pin(fetch_keys(source))));
    let (mut maps, shutdown) = (cluster.changed(), process.front.clone());
    process.on_front(async move {
        loop {
            let map = maps.borrow_and_update().clone();
            web.set_tokens(map.version, &map.credentials);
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
async fn renew(cluster: Cluster, web: Authenticator) -> bool {
    let Some(map) = cluster.status(RENEW_LIMIT).await.ok().and_then(|status| status.map) else {
        return false;
    };
    web.set_tokens(map.version, &map.credentials.into_iter().map(convert::credential_from_proto).collect());
    true
}

/// Fetches an identity provider's signing keys (JWKS). Uses OIDC discovery if no keys URL is configured.
async fn fetch_keys(source: KeySource) -> Result<String, String> {
    let client = Client::builder().timeout(FETCH_LIMIT).redirect(Policy::custom(follow_safely)).build();
    let client = client.map_err(|error| error.to_string())?;
    let url = match source.keys_url {
        Some(url) => url,
        None => {
            let issuer = source.issuer.trim_end_matches('/');
            let about = get(&client, &format!("{issuer}/.well-known/openid-configuration")).await?;
            let about: Value = serde_json::from_str(&about).map_err(|error| error.to_string())?;
            let url = about["jwks_uri"].as_str().ok_or("it does not say where its keys are (jwks_uri)")?;
            url.to_owned()
        }
    };
    KeySource::check(&url)?;
    get(&client, &url).await
}

/// Follows a redirect only to a URL that is allowed as a key source.
fn follow_safely(attempt: Attempt<'_>) -> Action {
    match KeySource::check(attempt.url().as_str()) {
        Ok(()) if attempt.previous().len() <= MAX_REDIRECTS => attempt.follow(),
        Ok(()) => attempt.error("it leads from one address to the next"),
        Err(why) => attempt.error(why),
    }
}

async fn get(client: &Client, url: &str) -> Result<String, String> {
    let failed = |error: reqwest::Error| error.to_string();
    let mut answer =
        client.get(url).send().await.and_then(|answer| answer.error_for_status()).map_err(failed)?;
    let mut bytes = Vec::new();
    while let Some(chunk) = answer.chunk().await.map_err(failed)? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() > MAX_ANSWER {
            return Err(format!("{} answers more than {MAX_ANSWER} bytes", redact_url(url)));
        }
    }
    String::from_utf8(bytes).map_err(|_| format!("{} answers no text", redact_url(url)))
}

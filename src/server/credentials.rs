//! Keeps the client ports up to date with the tokens and sessions in the metadata group, and the keys of
//! identity providers.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use tricord_auth::Authenticator;
use tricord_metadata_client::{ClusterHandle, convert};
use tricord_sessions::identity_provider::fetch_keys;
use tricord_sessions::sign_in::SessionStore;

use crate::server::json_file;
use crate::server::process::ProcessContext;

/// Timeout for refreshing the tokens from the metadata group. A client request is blocked during the refresh.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
const SIGN_IN_FILE: &str = "SIGN_IN";

/// Returns whether sign-in was turned on through the API when the data directory was last used. The RPC port must know
/// this before the metadata group starts.
pub(super) fn had_sign_in(data_dir: &Path) -> bool {
    json_file::read(&data_dir.join(SIGN_IN_FILE)).map_or(true, |stored| stored.unwrap_or(false))
}

fn record_sign_in(data_dir: &Path, is_required: bool) {
    if had_sign_in(data_dir) != is_required
        && let Err(error) = json_file::write_if_changed(&data_dir.join(SIGN_IN_FILE), &is_required)
    {
        tracing::warn!(%error, "cannot record in the data directory whether sign-in is on");
    }
}

/// Keeps the authenticator of the client ports in sync with the cluster's tokens and the OIDC keys until shutdown.
pub(crate) fn watch_tokens(process: &mut ProcessContext, cluster: &ClusterHandle) {
    let client_auth = process.client_auth.clone();
    let refresh_cluster = cluster.clone();
    let authenticator = client_auth.clone();
    let refresh = move || -> std::pin::Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin(refresh_tokens(refresh_cluster.clone(), authenticator.clone()))
    };
    client_auth.set_credential_sources(
        Box::new(refresh),
        Arc::new(|source| Box::pin(fetch_keys(source).map_err(|error| error.to_string()))),
    );

    // The WAL replay may take long, and clients should be able to read the metrics meanwhile.
    if process.settings.metadata.is_empty() {
        let refresh = refresh_tokens(cluster.clone(), client_auth.clone());
        let client_auth = client_auth.clone();
        process.spawn_frontend(async move {
            if refresh.await {
                client_auth.finish_startup();
            }
            Ok(())
        });
    }

    let own_data_dir = process.settings.metadata.is_empty().then(|| process.settings.data_dir.clone());
    let mut maps = cluster.subscribe();
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        let mut key_watcher = Box::pin(client_auth.watch_oidc_keys());
        loop {
            let map = maps.borrow_and_update().clone();
            client_auth.set_tokens(map.version, &map.credentials);
            if let Some(data_dir) = own_data_dir.as_ref().filter(|_| map.version > 0) {
                record_sign_in(data_dir, client_auth.sign_in_requirement().is_some());
            }

            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                () = &mut key_watcher => return Ok(()),
                changed = maps.changed() => if changed.is_err() {
                    return Ok(());
                },
            }
        }
    });
}

/// Applies the tokens of the current shard map, and ends the delay of requests.
pub(crate) fn finish_startup(client_auth: &Authenticator, cluster: &ClusterHandle) {
    let map = cluster.map();
    client_auth.set_tokens(map.version, &map.credentials);
    client_auth.finish_startup();
}

/// Keeps the sessions of the client ports up to date until shutdown.
pub(crate) fn watch_sessions(process: &mut ProcessContext, cluster: &ClusterHandle) -> Arc<SessionStore> {
    let store = SessionStore::new(cluster, &process.client_auth);

    let watcher = Arc::clone(&store);
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = watcher.watch() => shutdown.cancelled().await,
        }
        Ok(())
    });
    store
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

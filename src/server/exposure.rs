//! Finds the changes after the start of a process that let clients bypass authentication, for the cluster status.

use tricord_auth::Authenticator;

use super::process::ProcessContext;

const OPEN_RPC_WARNING: &str = "internal RPC accepts calls without a secret or a certificate, which bypass \
    authentication; require certificates in rpc_tls, or restart with rpc_secret_file and without rpc_secret_optional";
const STORED_SIGN_IN_WARNING: &str = "sign-in is turned on in the metadata group, which this process cannot know while it \
    starts; start it with --access";

/// Compares the settings with the current authentication, which a reload or a restore can change.
pub(super) struct ExposureMonitor {
    client_auth: Authenticator,
    peer_auth: Authenticator,
    has_joined_cluster: bool,
}

impl ExposureMonitor {
    pub(super) fn new(process: &ProcessContext) -> Self {
        Self {
            client_auth: process.client_auth.clone(),
            peer_auth: process.peer_auth.clone(),
            has_joined_cluster: !process.settings.metadata.is_empty(),
        }
    }

    /// Returns a warning if only the shard map tells this process to require credentials, and it does not wait for the map.
    pub(super) fn check_sign_in(&self) -> Option<&'static str> {
        let is_stored =
            self.client_auth.sign_in_requirement().is_some() && !self.client_auth.files_require_credentials();
        (is_stored && self.has_joined_cluster).then_some(STORED_SIGN_IN_WARNING)
    }

    /// Returns a warning if the secret or certificate is still optional, or if a reload has turned authentication on.
    pub(super) fn check(&self) -> Option<&'static str> {
        let is_bypassed = self.client_auth.requires_authentication() && self.peer_auth.accepts_any_peer();
        is_bypassed.then_some(OPEN_RPC_WARNING)
    }
}

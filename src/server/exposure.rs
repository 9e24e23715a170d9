//! Finds the settings that let clients bypass authentication, for the cluster status and an alert.

use std::net::{Ipv4Addr, SocketAddr};

use prometheus_client::metrics::gauge::Gauge;
use tricord_auth::Authenticator;

use super::ProcessRole;
use super::process::ProcessContext;
use crate::config::Settings;

const OPEN_RPC_WARNING: &str = "internal RPC is unauthenticated, so anyone who can reach its port can bypass \
    authentication; set rpc_tls, or allow only Tricord processes to reach rpc_listen";
const ANY_ORIGIN_WARNING: &str = "any website that a user visits can query this server; set proxy.cors_origins \
    or require authentication";
const STORED_SIGN_IN_WARNING: &str = "sign-in is turned on in the metadata group, which this process cannot know while it \
    starts; start it with --access";

/// Moves the RPC port of a single process to loopback, unless the user has chosen its address or protects it with TLS.
pub(super) fn restrict_default_rpc_address(role: ProcessRole, settings: &mut Settings) {
    let is_single_process = role == ProcessRole::All && settings.metadata.is_empty();
    if !is_single_process || settings.has_explicit_rpc_address || !has_open_rpc(role, settings) {
        return;
    }

    if let Some((_, port)) = settings.rpc_listen.rsplit_once(':') {
        settings.rpc_listen = format!("{}:{port}", Ipv4Addr::LOCALHOST);
        settings.advertise.clear();
        tracing::info!(
            "internal RPC listens only on loopback, because clients must authenticate; see rpc_listen"
        );
    }
}

/// Returns whether other machines can call this process or its metadata members without a certificate.
fn has_open_rpc(role: ProcessRole, settings: &Settings) -> bool {
    let is_loopback = |address: &String| {
        address.starts_with("localhost:")
            || address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    };
    let own_address = role.is_stateful().then_some(&settings.rpc_listen);

    settings.rpc_tls.as_os_str().is_empty() && !settings.metadata.iter().chain(own_address).all(is_loopback)
}

/// Compares the settings with the current authentication, which a reload can change.
pub(super) struct ExposureMonitor {
    client_auth: Authenticator,
    has_open_rpc: bool,
    allows_any_origin: bool,
    has_joined_cluster: bool,
    rpc_bypass: Gauge,
}

impl ExposureMonitor {
    pub(super) fn new(role: ProcessRole, process: &ProcessContext) -> Self {
        let settings = &process.settings;
        let has_proxy = matches!(role, ProcessRole::All | ProcessRole::Proxy);

        Self {
            client_auth: process.client_auth.clone(),
            has_open_rpc: has_open_rpc(role, settings),
            allows_any_origin: has_proxy && settings.proxy.cors_origins.iter().any(|origin| origin == "*"),
            has_joined_cluster: !settings.metadata.is_empty(),
            rpc_bypass: process.metrics.gauge(
                "tricord_rpc_bypasses_authentication",
                "1 if clients must authenticate, but internal RPC accepts other machines without a certificate",
            ),
        }
    }

    /// Returns a warning if only the shard map tells this process to require credentials, and it does not wait for the map.
    pub(super) fn check_sign_in(&self) -> Option<&'static str> {
        let is_stored =
            self.client_auth.sign_in_requirement().is_some() && !self.client_auth.files_require_credentials();
        (is_stored && self.has_joined_cluster).then_some(STORED_SIGN_IN_WARNING)
    }

    /// Updates the metric, and returns the warning for the cluster status.
    pub(super) fn check(&self) -> Option<&'static str> {
        let requires_auth = self.client_auth.requires_authentication();
        self.rpc_bypass.set(i64::from(requires_auth && self.has_open_rpc));

        match requires_auth {
            true => self.has_open_rpc.then_some(OPEN_RPC_WARNING),
            false => self.allows_any_origin.then_some(ANY_ORIGIN_WARNING),
        }
    }
}

//! Applies the TLS, authentication and authorization files to the ports of a process.

use crate::config::web_config::{AccessFile, RpcTlsFile, WebConfigFile};
use crate::server::process::ProcessContext;

/// Applies and watches `--web-config`, which protects the client ports.
pub(crate) fn watch_web_config(file: WebConfigFile, process: &mut ProcessContext) {
    let expiry = process.metrics.gauge(
        "tricord_web_certificate_end_timestamp_seconds",
        "Expiry time of the TLS certificate of the client-facing ports, or 0 without TLS",
    );
    let client_auth = process.client_auth.clone();
    file.watch(process, "tricord_web_config_last_reload_successful", move |rules| {
        expiry.set(rules.certificate_expiry_s().unwrap_or(0));
        client_auth.set_rules(rules);
    });
}

/// Applies and watches `--rpc-tls`, which protects the RPC port and outgoing RPCs. Requests to the HTTP ports
/// of peers trust its CA too.
pub(crate) fn watch_rpc_tls(file: RpcTlsFile, process: &mut ProcessContext) {
    let expiry = process.metrics.gauge(
        "tricord_rpc_tls_certificate_end_timestamp_seconds",
        "Expiry time of the TLS certificate for internal RPC",
    );
    let peer_auth = process.peer_auth.clone();
    file.watch(process, "tricord_rpc_tls_last_reload_successful", move |rules| {
        if let Some(tls) = rules.peer_tls() {
            tricord_http_server::set_peer_cas(tls.ca_certificates());
            tricord_metadata_client::set_peer_tls(tls);
        }
        expiry.set(rules.certificate_expiry_s().unwrap_or(0));
        peer_auth.set_rules(rules);
    });
}

/// Applies and watches `--access`, which grants tenants and permissions.
pub(crate) fn watch_access(file: AccessFile, process: &mut ProcessContext) {
    let client_auth = process.client_auth.clone();
    file.watch(process, "tricord_access_last_reload_successful", move |access| {
        client_auth.set_access(access)
    });
}

//! Applies the TLS, authentication and authorization files to the ports of a process.

use crate::config::web_config::{AccessFile, PeersFile, WebConfigFile};
use crate::server::process::Process;

/// Applies and watches `--web-config`, which protects the client ports.
pub(crate) fn follow_web_config(file: WebConfigFile, process: &mut Process) {
    let end = process.metrics.gauge(
        "tricord_web_certificate_end_timestamp_seconds",
        "When the certificate of the ports of users ends; 0 where they have none",
    );
    let web = process.web.clone();
    file.follow(process, "tricord_web_config_last_reload_successful", move |rules| {
        end.set(rules.certificate_end_s().unwrap_or(0));
        web.set(rules);
    });
}

/// Applies and watches `--rpc-tls`, which protects the RPC port and outgoing RPCs.
pub(crate) fn follow_peers(file: PeersFile, process: &mut Process) {
    let end = process.metrics.gauge(
        "tricord_rpc_tls_certificate_end_timestamp_seconds",
        "When the certificate ends by which other processes know this one",
    );
    let peers = process.peers.clone();
    file.follow(process, "tricord_rpc_tls_last_reload_successful", move |rules| {
        rules.peer().into_iter().for_each(tricord_metadata_client::call_with);
        end.set(rules.certificate_end_s().unwrap_or(0));
        peers.set(rules);
    });
}

/// Applies and watches `--access`, which grants tenants and permissions.
pub(crate) fn follow_access(file: AccessFile, process: &mut Process) {
    let web = process.web.clone();
    file.follow(process, "tricord_access_last_reload_successful", move |access| web.set_access(access));
}

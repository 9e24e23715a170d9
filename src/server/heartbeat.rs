//! Heartbeats to the metadata group, with the ingest rates of tenants and the last use of each credential.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tricord_auth::CredentialLastUse;
use tricord_ingester::Ingester;
use tricord_metadata_client::{ClusterHandle, CredentialUse, DiskProbe, HeartbeatReport, NodeAddress};
use tricord_model::NodeId;
use tricord_routing::NodeRole;

use crate::server::exposure::ExposureMonitor;
use crate::server::process::ProcessContext;
use crate::server::setup::StoredSetup;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct CredentialLabels {
    name: String,
    secret: String,
}

/// Sends a heartbeat to the metadata group every few seconds until shutdown.
pub(super) fn start(
    role: NodeRole,
    process: &mut ProcessContext,
    cluster: ClusterHandle,
    address: NodeAddress,
    ingester: Arc<Ingester>,
    setup: StoredSetup,
) {
    let last_used: Family<CredentialLabels, Gauge> = process.metrics.family(
        "tricord_credential_last_used_timestamp_seconds",
        "Time of the last authentication with a credential, by user or token name and the prefix of the \
         token's hash",
    );
    let is_unusable = process.metrics.gauge(
        "tricord_stored_setup_unusable",
        "Whether this process cannot use a stored receiver or scrape job",
    );

    let digests = process.setting_digests.clone();
    digests.add_settings(role, &process.settings);
    let skips_inspection = !process.settings.rules.inspects_tenants();

    let exposure = ExposureMonitor::new(process);
    let client_auth = process.client_auth.clone();
    let shutdown = process.frontend_shutdown.clone();
    let report = move || {
        is_unusable.set(i64::from(setup.has_unusable_entries()));

        let last_uses = client_auth.last_uses();
        for CredentialLastUse { name, secret_id, last_used_s } in &last_uses {
            let label = CredentialLabels { name: name.clone(), secret: secret_id.clone() };
            last_used.get_or_create(&label).set(*last_used_s);
        }

        let credential = |CredentialLastUse { name, secret_id: secret, last_used_s }| CredentialUse {
            name,
            secret,
            last_used_s,
        };
        HeartbeatReport {
            tenants: ingester.tenant_usage(),
            setting_digests: digests.to_vec(),
            skips_inspection,
            credentials: last_uses.into_iter().map(credential).collect(),
            warnings: exposure
                .check()
                .into_iter()
                .chain(exposure.check_sign_in())
                .chain(setup.warnings())
                .map(str::to_owned)
                .collect(),
            ..HeartbeatReport::default()
        }
    };

    process.spawn_frontend(async move {
        cluster.run_stateless_heartbeat(address, report, shutdown.cancelled()).await;
        Ok(())
    });
}

/// Probes the data nodes, and the disk of the `local` one, until shutdown.
pub(crate) fn start_probes(
    process: &mut ProcessContext,
    cluster: ClusterHandle,
    address: &NodeAddress,
    local: Option<(NodeId, DiskProbe)>,
) {
    if local.is_none() {
        let cluster = cluster.clone();
        process.health.add_check("data nodes", move || cluster.check_data_nodes());
    }

    let address = if local.is_some() { address.rpc.clone() } else { address.http.clone() };
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = cluster.run_probes(&address, local) => {}
            () = shutdown.cancelled() => {}
        }
        Ok(())
    });
}

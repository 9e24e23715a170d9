//! Heartbeats to the metadata group, with the ingest rates of tenants and the last use of each credential.

use std::sync::Arc;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use tricord_auth::LastUse;
use tricord_ingester::Ingester;
use tricord_metadata_client::{Cluster, CredentialUse, NodeAddress, Report};

use crate::server::process::Process;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct UsedLabel {
    name: String,
    secret: String,
}

/// Sends a heartbeat to the metadata group every few seconds until shutdown.
pub(crate) fn start(process: &mut Process, cluster: Cluster, address: NodeAddress, ingester: Arc<Ingester>) {
    let last_used: Family<UsedLabel, Gauge> = process.metrics.family(
        "tricord_credential_last_used_timestamp_seconds",
        "When a user or a token last came in, by name and the first digits of the token's hash",
    );
    let (web, front) = (process.web.clone(), process.front.clone());
    let report = move || {
        let used = web.used();
        for LastUse { name, secret, last_s } in &used {
            let label = UsedLabel { name: name.clone(), secret: secret.clone() };
            last_used.get_or_create(&label).set(*last_s);
        }
        let credential =
            |LastUse { name, secret, last_s }| CredentialUse { name, secret, last_used_s: last_s };
        Report {
            tenants: ingester.tenants(),
            credentials: used.into_iter().map(credential).collect(),
            ..Report::default()
        }
    };
    process.on_front(async move {
        cluster.visit(address, report, front.cancelled()).await;
        Ok(())
    });
}

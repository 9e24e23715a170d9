//! The cluster that an import writes to, and the check that it has the acknowledged samples.

use anyhow::{Context, Result, ensure};
use reqwest::StatusCode;
use tricord_api::client::decode;
use tricord_api::routes::admin;
use tricord_import::HaReplicas;
use tricord_ingester::ImportTarget;

use super::checkpoint::{CheckpointFile, ImportState};
use super::read_back::{self, Verification};
use crate::client::{ApiClient, remote_write_request};
use crate::progress::print_message;
use crate::{remote_write, retry, server_checks};

const UNVERIFIED: &str =
    "the samples cannot be read back, which requires a proxy in --url and the read permission";

pub(super) struct Destination {
    pub(super) writer: ApiClient,
    /// `None` if the user cannot query the tenant.
    reader: Option<ApiClient>,
    /// `None` if the server does not describe itself.
    target: Option<ImportTarget>,
}

impl Destination {
    /// Checks the write access of `writer`, and whether `server` allows queries.
    ///
    /// Without queries, the only proof is the acknowledgement of an ingester that describes itself. Any other
    /// receiver may discard samples silently, as the HA election of release 0.3.0 does.
    pub(super) async fn connect(server: &ApiClient, writer: &ApiClient, has_url_flag: bool) -> Result<Self> {
        server_checks::check_write_access(writer).await?;
        let target = fetch_target(writer).await?;

        // Decided up front, so that a later outage fails the verification instead of skipping it.
        let is_readable = match server.send(admin::GET_RELABELING.request(&()).returning()).await {
            Ok(response) => !matches!(response.status().as_u16(), 401 | 403..=405),
            Err(error) if has_url_flag => return Err(error.context(UNVERIFIED)),
            Err(_) => false,
        };
        if !is_readable {
            ensure!(target.is_some(), "the receiver is not a current Tricord ingester, and {UNVERIFIED}");
            print_message(UNVERIFIED);
        }
        Ok(Self { writer: writer.clone(), reader: is_readable.then(|| server.clone()), target })
    }

    pub(super) fn ha_replicas(&self) -> Option<HaReplicas> {
        let target = self.target.as_ref()?;
        HaReplicas::new(&target.ha_cluster_label, &target.ha_replica_label)
    }

    /// Returns the state of `checkpoint` if the cluster still has its samples, and otherwise a new state.
    pub(super) async fn load_state(&self, checkpoint: Option<&CheckpointFile>) -> Result<ImportState> {
        let cluster_hash = self.target.as_ref().map(|target| target.cluster_hash);
        let new_state = ImportState { cluster_hash, ..ImportState::default() };
        let Some(file) = checkpoint else { return Ok(new_state) };
        let Some(saved) = file.load()? else { return Ok(new_state) };

        // The cluster hash reveals neither deleted samples nor the token of another tenant.
        let can_read_back = self.reader.is_some() && saved.probes.probes().next().is_some();
        let verification = if can_read_back {
            self.verify(&saved).await?
        } else {
            Verification::Failed("none of its samples can be read back".to_owned())
        };
        let path = file.path().display();
        if let Verification::Failed(reason) = verification {
            print_message(&format!("starting over without the checkpoint {path}: {reason}"));
            return Ok(new_state);
        }
        print_message(&format!("resuming from the checkpoint {path}"));
        Ok(saved)
    }

    /// Checks that the cluster is the one that acknowledged the samples of `state`, and reads some of them back.
    pub(super) async fn verify(&self, state: &ImportState) -> Result<Verification> {
        let target = fetch_target(&self.writer).await?;
        if target.zip(state.cluster_hash).is_some_and(|(target, hash)| target.cluster_hash != hash) {
            let reason = "the server has lost its data or belongs to another cluster";
            return Ok(Verification::Failed(reason.to_owned()));
        }

        match &self.reader {
            Some(reader) => {
                read_back::verify(reader, &state.probes).await.context("cannot read samples back")
            }
            None => Ok(Verification::Passed(format!("not verified: {UNVERIFIED}"))),
        }
    }
}

async fn fetch_target(writer: &ApiClient) -> Result<Option<ImportTarget>> {
    let body = remote_write::encode_request(&[])?;
    let request = || remote_write_request(body.clone()).param(ImportTarget::PARAMETER, true);
    let response = retry::send(|| writer.send(request())).await?;
    if response.status() != StatusCode::OK {
        return Ok(None);
    }

    // Other remote write receivers respond with status 200 and an empty body.
    Ok(decode(&retry::read_body(response).await?).ok())
}

//! Finalizes an upgrade, at an operator's request or when the [`FinalizationTimer`] expires. Until then, the cluster stays at the
//! previous release's format level, so every process can go back to that release.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tricord_routing::FORMAT_LEVEL;
use tricord_runtime::{now_ms, sleep_aligned};
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use super::MetadataMember;
use super::records::build_commit;
use crate::finalization_timer::{
    CHECKPOINT_COLLECTION, CHECKPOINT_KEY, Checkpoint, ClusterVersions, FinalizationTimer, TimerAction,
};
use crate::raft::RaftGroup;
use crate::state::{ClusterState, MetadataCommand};

/// Interval at which the leader advances the timer. It is aligned with the ticks of a single process, so it adds no wakeups.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a finalization checks for new reports.
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(50);

impl MetadataMember {
    /// Finalizes the upgrade. Returns false if it was finalized already.
    ///
    /// # Errors
    /// `Conflict` with the processes that are not upgraded or not running, or `Unavailable` until this leader knows all of them.
    pub(super) async fn finalize(&self, trigger: &str) -> Result<bool, Error> {
        let _guard = self.membership_lock.lock().await;
        let group = self.require_leader()?;
        group.ensure_linearizable().await?;
        if self.state().is_finalized() {
            return Ok(false);
        }

        self.confirm_upgraded(&group).await?;

        let state = self.state();
        let mut commands = vec![MetadataCommand::FormatLevel(FORMAT_LEVEL)];
        if state.records.has_record(CHECKPOINT_COLLECTION, CHECKPOINT_KEY) {
            commands.push(checkpoint_command(&state, None));
        }
        group.write(MetadataCommand::Batch(commands)).await?;

        tracing::info!(
            format_level = FORMAT_LEVEL,
            trigger,
            "finalized the upgrade; the previous release can no longer run this cluster"
        );
        Ok(true)
    }

    /// Waits until all members and data nodes have reported the new level again. An earlier report may be from a process that
    /// has since been replaced by the previous release.
    async fn confirm_upgraded(&self, group: &RaftGroup) -> Result<(), Error> {
        let started = Instant::now();
        loop {
            let levels = self.format_levels_since(group, &self.state(), started);
            if levels.versions() == ClusterVersions::Upgraded {
                break;
            }

            // Waiting despite an old process keeps the nodes that have yet to report out of the list.
            if started.elapsed() > self.report_timeout() {
                group.require_leader()?;
                let message = format!(
                    "cannot finalize the upgrade: {}; upgrade or start these processes, or remove lost ones from the cluster",
                    levels.upgrade_blockers().join(", ")
                );
                return Err(Error::new(ErrorKind::Conflict, message));
            }
            tokio::time::sleep(REPORT_POLL_INTERVAL).await;
        }

        let term = group.leader_status().term;
        if !self.controller.lock().knows_all_processes(term) {
            let message =
                "the metadata leader is waiting for the heartbeats of ingesters and proxies; retry shortly";
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        Ok(())
    }

    /// Returns the state of the upgrade for a status response.
    pub(super) fn upgrade_status(&self, state: &ClusterState, term: u64) -> pb::UpgradeStatus {
        let is_finalized = state.is_finalized();
        let timer = self.timer_of_term(term).unwrap_or_else(|| self.resume_timer(state));
        let remaining = timer.remaining().filter(|_| !is_finalized);
        pb::UpgradeStatus {
            is_finalized,
            finalizes_in_ms: remaining.map(|remaining| remaining.as_millis() as u64),
        }
    }

    /// Advances the timer while the cluster is not finalized, until shutdown.
    pub(super) async fn run_finalization_timer(self: Arc<Self>) {
        let mut states = self.states.subscribe();
        let is_pending = |state: &Arc<ClusterState>| state.is_bootstrapped() && !state.is_finalized();
        let steps = async {
            while states.wait_for(is_pending).await.is_ok() {
                if self.require_open_store().is_ok()
                    && let Err(error) = self.advance_timer().await
                {
                    tracing::debug!(%error, "cannot advance the finalization of the upgrade; will retry");
                }
                sleep_aligned(TIMER_INTERVAL).await;
            }
        };

        tokio::select! {
            () = self.shutdown.cancelled() => {}
            () = steps => {}
        }
    }

    async fn advance_timer(&self) -> Result<(), Error> {
        let group = self.require_leader()?;
        let term = group.leader_status().term;
        let mut timer = match self.timer_of_term(term) {
            Some(timer) => timer,
            None => {
                // A new leader may not have applied its predecessor's last checkpoint yet.
                group.ensure_linearizable().await?;
                self.resume_timer(&self.state())
            }
        };

        let state = self.state();
        let knows_all_processes = self.controller.lock().knows_all_processes(term);
        let versions = match self.current_format_levels(&group, &state).versions() {
            ClusterVersions::Upgraded if !knows_all_processes => ClusterVersions::Unknown,
            versions => versions,
        };
        let action = timer.advance(versions, read_checkpoint(&state), Instant::now());
        *self.finalization_timer.lock() = Some((term, timer));

        match action {
            TimerAction::Wait => Ok(()),
            TimerAction::Checkpoint => self.write_checkpoint(&group, timer.checkpoint(now_ms())).await,
            TimerAction::Finalize => self.finalize("metadata_service.finalize_after").await.map(drop),
        }
    }

    fn timer_of_term(&self, term: u64) -> Option<FinalizationTimer> {
        let stored = *self.finalization_timer.lock();
        stored.filter(|(timer_term, _)| *timer_term == term).map(|(_, timer)| timer)
    }

    fn resume_timer(&self, state: &ClusterState) -> FinalizationTimer {
        FinalizationTimer::resume(
            self.config.finalize_after.into(),
            read_checkpoint(state),
            Instant::now(),
            now_ms(),
        )
    }

    async fn write_checkpoint(&self, group: &RaftGroup, checkpoint: Checkpoint) -> Result<(), Error> {
        let _guard = self.membership_lock.lock().await;
        let state = self.state();
        if state.is_finalized() {
            return Ok(());
        }

        let value = serde_json::to_string(&checkpoint).map_err(Error::internal)?;
        group.write(checkpoint_command(&state, Some(value))).await.map(drop)
    }
}

fn read_checkpoint(state: &ClusterState) -> Option<Checkpoint> {
    serde_json::from_str(state.records.get(CHECKPOINT_COLLECTION, CHECKPOINT_KEY)?).ok()
}

/// Returns the command that stores the encoded checkpoint, or deletes it if `value` is `None`.
fn checkpoint_command(state: &ClusterState, value: Option<String>) -> MetadataCommand {
    let (commit_id, _) = uuid::Uuid::new_v4().as_u64_pair();
    let base_revision = state.records.revision(CHECKPOINT_COLLECTION);
    let change = pb::RecordChange { key: CHECKPOINT_KEY.to_owned(), value };
    MetadataCommand::CommitRecords(build_commit(
        CHECKPOINT_COLLECTION,
        base_revision,
        commit_id,
        vec![change],
    ))
}

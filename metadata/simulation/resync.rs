//! Resync of a corrupt simulated replica. Mirrors `querier/src/replica/resync.rs`.

use rand::Rng;
use tricord_model::Epoch;
use tricord_replication::{LogPosition, ResyncAction};

use crate::mutation::ProtocolMutation;
use crate::node::StepContext;
use crate::replica::SimReplica;

impl SimReplica {
    /// If the replica is corrupt, randomly takes the next step toward a resync.
    pub(crate) fn handle_corruption(&mut self, ctx: &mut StepContext) {
        if !self.disk.lock().corrupt {
            if std::mem::take(&mut self.leaving) {
                self.machine.cancel_resignation(ctx.local_ms);
            }
            return;
        }
        if ctx.rng.random_bool(0.002) {
            // Retention has deleted the corrupt windows.
            self.disk.lock().corrupt = false;
            return;
        }
        if !ctx.rng.random_bool(0.1) {
            return;
        }
        match self.machine.resync_action() {
            ResyncAction::Leave if !self.leaving => {
                self.leaving = true;
                self.machine.resign();
                ctx.stats.leave_requests += 1;
            }
            ResyncAction::Resync | ResyncAction::RequestEpoch => self.start_resync(ctx),
            ResyncAction::Leave | ResyncAction::Wait => {}
        }
    }

    /// Resets a joiner to empty, or requests the new epoch that this requires.
    fn start_resync(&mut self, ctx: &mut StepContext) {
        let previous_request = self.machine.epoch_to_replace();
        let forced = ctx.mutation == Some(ProtocolMutation::ResyncWithoutNewEpoch);
        match self.machine.resync_action() {
            ResyncAction::RequestEpoch if !forced => {
                self.machine.request_new_epoch();
                ctx.stats.epoch_requests += u64::from(previous_request != self.machine.epoch_to_replace());
            }
            ResyncAction::Resync | ResyncAction::RequestEpoch => {
                self.machine.on_snapshot_installed(LogPosition::default());
                ctx.stats.resyncs += 1;
            }
            ResyncAction::Leave | ResyncAction::Wait => return,
        }
        self.leaving = false;
        self.machine.cancel_resignation(ctx.local_ms);
        self.run_actions(ctx);
    }

    /// Returns true if the replica is corrupt and must reject messages of `epoch`. May start a resync.
    pub(crate) fn should_reject(&mut self, epoch: Epoch, ctx: &mut StepContext) -> bool {
        if !self.disk.lock().corrupt {
            return false;
        }
        if self.machine.view().epoch >= epoch {
            self.start_resync(ctx);
        }
        self.machine.should_defer_append(epoch)
    }

    /// Discards the old data when the first entry after a reset arrives.
    pub(crate) fn discard_old_data(&mut self) {
        let mut disk = self.disk.lock();
        if self.machine.last_position() == LogPosition::default() && disk.len() > 0 {
            disk.install(Vec::new());
            self.pending_syncs.clear();
            self.pending_acks.clear();
        }
    }
}

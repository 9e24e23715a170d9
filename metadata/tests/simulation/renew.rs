//! Resync of a corrupt simulated replica. Mirrors `querier/src/replica/resync.rs`.

use rand::Rng;
use tricord_model::Epoch;
use tricord_replication::{Position, Renewal};

use crate::mutation::Mutation;
use crate::node::Turn;
use crate::replica::Replica;

impl Replica {
    /// If the replica is corrupt, randomly takes the next step toward a resync.
    pub(crate) fn renew(&mut self, turn: &mut Turn) {
        if !self.disk.lock().damaged {
            if std::mem::take(&mut self.leaving) {
                self.machine.stay(turn.local_ms);
            }
            return;
        }
        if turn.rng.random_bool(0.002) {
            // Retention has deleted the corrupt windows.
            self.disk.lock().damaged = false;
            return;
        }
        if !turn.rng.random_bool(0.1) {
            return;
        }
        match self.machine.renewal() {
            Renewal::Leave if !self.leaving => {
                self.leaving = true;
                self.machine.resign();
                turn.tally.left += 1;
            }
            Renewal::Resync | Renewal::Ask => self.begin_anew(turn),
            Renewal::Leave | Renewal::Wait => {}
        }
    }

    /// Resets a joiner to empty, or requests the new epoch that this requires.
    fn begin_anew(&mut self, turn: &mut Turn) {
        let asked = self.machine.asks_after();
        let forced = turn.mutation == Some(Mutation::BeginAnewWhereOthersCountOnIt);
        match self.machine.renewal() {
            Renewal::Ask if !forced => {
                self.machine.ask_for_epoch();
                turn.tally.asked += u64::from(asked != self.machine.asks_after());
            }
            Renewal::Resync | Renewal::Ask => {
                self.machine.installed(Position::default());
                turn.tally.renewed += 1;
            }
            Renewal::Leave | Renewal::Wait => return,
        }
        self.leaving = false;
        self.machine.stay(turn.local_ms);
        self.act(turn);
    }

    /// Returns true if the replica is corrupt and must reject messages of `epoch`. May start a resync.
    pub(crate) fn withholds(&mut self, epoch: Epoch, turn: &mut Turn) -> bool {
        if !self.disk.lock().damaged {
            return false;
        }
        if self.machine.view().epoch >= epoch {
            self.begin_anew(turn);
        }
        self.machine.withholds(epoch)
    }

    /// Discards the old data when the first entry after a reset arrives.
    pub(crate) fn make_room(&mut self) {
        let mut disk = self.disk.lock();
        if self.machine.last() == Position::default() && disk.len() > 0 {
            disk.install(Vec::new());
            self.syncs.clear();
            self.owed.clear();
        }
    }
}

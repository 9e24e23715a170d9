//! The bucket of one simulated shard, and the steps that its replicas take. Mirrors `querier/src/cold.rs` and
//! `querier/storage/src/store/tiering`.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use tricord_model::{Epoch, Seq, ShardId};
use tricord_replication::{LogPosition, TieringStep};

use super::history::TieringHistory;
use super::stats::{TieringEvent, TieringStats};
use super::store::{SimStore, SimSweep, SimUpload, StoredState};
use super::writes::{CLASSES, ColdEntry, DAYS, EntryContent, SimObject, WriteSet};
use crate::disk::SimDisk;
use crate::mutation::ProtocolMutation;

/// Lower payloads are writes to the current day, which the cold tier ignores.
const FIRST_PAYLOAD: u64 = 1 << 32;
/// Number of steps between two entries in the cluster from which a backup is taken.
const BACKUP_STEPS_PER_ENTRY: usize = 16;

/// A background task of a replica.
#[derive(Clone, Copy)]
pub(super) enum ReplicaTask {
    Flush,
    Compact,
    Retire,
    Install,
    Upload,
    Sweep,
}

/// The state of a replica's state machine when a task runs.
#[derive(Clone, Copy)]
pub(super) struct ReplicaView {
    pub(super) committed: Seq,
    /// Whether the replica accepts writes. It may be the primary of an old epoch.
    pub(super) is_writable: bool,
}

/// The cold tier of one shard.
pub(crate) struct SimColdTier {
    rng: SmallRng,
    mutation: Option<ProtocolMutation>,
    /// Whether requests fail and old days receive writes.
    has_faults: bool,
    failure_probability: f64,
    /// The content of each payload from `FIRST_PAYLOAD` on.
    contents: Vec<EntryContent>,
    pub(super) bucket: Vec<SimObject>,
    pub(super) history: TieringHistory,
    pub(crate) stats: TieringStats,
}

fn find_content(contents: &[EntryContent], payload: u64) -> Option<&EntryContent> {
    contents.get(payload.checked_sub(FIRST_PAYLOAD)? as usize)
}

impl SimColdTier {
    pub(super) fn new(seed: u64, shard: ShardId, mutation: Option<ProtocolMutation>) -> Self {
        let mut rng = SmallRng::seed_from_u64(!seed ^ (u64::from(shard.0) << 32));
        let failure_probability = [0.0, 0.1, 0.4][rng.random_range(0..3)];
        Self {
            rng,
            mutation,
            has_faults: true,
            failure_probability,
            contents: Vec::new(),
            bucket: Vec::new(),
            history: TieringHistory::default(),
            stats: TieringStats::default(),
        }
    }

    /// Ends the bucket's failures and the late writes.
    pub(crate) fn heal(&mut self) {
        self.has_faults = false;
    }

    /// Sends a request to the bucket, and returns whether it succeeds.
    fn try_request(&mut self) -> bool {
        let has_failed = self.has_faults && self.rng.random_bool(self.failure_probability);
        if has_failed {
            self.stats.record(TieringEvent::FailedRequest);
        }
        !has_failed
    }

    fn apply_entries(&self, disk: &mut SimDisk) {
        while let Some(payload) = disk.payload(disk.store.applied.0 as usize) {
            disk.store.apply(find_content(&self.contents, payload), self.mutation);
        }
    }

    /// Adds the entries up to `committed` to the history.
    fn record_commits(&mut self, disk: &SimDisk, committed: Seq) -> Result<(), String> {
        while self.history.committed < committed
            && let Some(payload) = disk.payload(self.history.committed.0 as usize)
        {
            if self.history.push(find_content(&self.contents, payload), &self.bucket)? {
                self.stats.record(TieringEvent::CommittedRecord);
            }
        }
        Ok(())
    }

    /// Returns the payload of a primary's next entry, or `None` for a write to the current day.
    pub(super) fn next_payload(&mut self, disk: &mut SimDisk, committed: Seq) -> Option<u64> {
        self.apply_entries(disk);
        let record = self.validate_upload(&mut disk.store, committed);
        let entry = record.or_else(|| self.choose_freeze(&disk.store, committed));
        let content = entry.map(EntryContent::Tiering).or_else(|| self.choose_late_write())?;
        let payload = FIRST_PAYLOAD + self.contents.len() as u64;
        self.contents.push(content);
        Some(payload)
    }

    /// Returns the record of a finished upload, if its freeze still needs one.
    fn validate_upload(&mut self, store: &mut SimStore, committed: Seq) -> Option<ColdEntry> {
        let record = store.upload.take_if(|upload| upload.pending.is_empty())?.record;
        let is_valid =
            store.next_step(record.day_ms as usize, committed) == TieringStep::Upload(record.freeze);
        if is_valid || self.mutation == Some(ProtocolMutation::SkipRecordValidation) {
            return Some(record);
        }
        self.stats.record(TieringEvent::RejectedRecord);
        None
    }

    fn choose_freeze(&mut self, store: &SimStore, committed: Seq) -> Option<ColdEntry> {
        let day = self.rng.random_range(0..DAYS);
        let probability = match (self.has_faults, store.has_generations(day)) {
            (true, true) => 0.4,
            // A cleanup also freezes days without local data.
            (true, false) => 0.02,
            (false, true) => 1.0,
            (false, false) => 0.0,
        };
        let is_due =
            self.rng.random_bool(probability) && store.next_step(day, committed) == TieringStep::Idle;
        is_due.then(|| ColdEntry { day_ms: day as i64, freeze: store.applied.next(), objects: Vec::new() })
    }

    fn choose_late_write(&mut self) -> Option<EntryContent> {
        if !self.has_faults || !self.rng.random_bool(0.6) {
            return None;
        }
        // The second class is rare, so that its object is often reused.
        let (day, class) = (self.rng.random_range(0..DAYS), usize::from(self.rng.random_bool(0.15)));
        Some(EntryContent::LateWrite { day, write: WriteSet::from_write(class, self.rng.random()) })
    }

    /// Returns the task that a replica runs in this step. Tasks are more frequent after the faults, which
    /// shortens the run.
    pub(super) fn choose_task(&mut self) -> Option<ReplicaTask> {
        let outcomes: u32 = if self.has_faults { 32 } else { 12 };
        match self.rng.random_range(0..outcomes) {
            0 => Some(ReplicaTask::Flush),
            1 => Some(ReplicaTask::Compact),
            2 => Some(ReplicaTask::Retire),
            3..=4 => Some(ReplicaTask::Install),
            5..=7 => Some(ReplicaTask::Upload),
            8 => Some(ReplicaTask::Sweep),
            _ => None,
        }
    }

    /// Runs a task on a replica, and checks the invariants.
    pub(super) fn run_task(
        &mut self,
        task: ReplicaTask,
        disk: &mut SimDisk,
        view: ReplicaView,
    ) -> Result<(), String> {
        let committed = view.committed;
        self.record_commits(disk, committed)?;
        self.apply_entries(disk);
        let (may_start, store) = (view.is_writable && !disk.corrupt, &mut disk.store);
        match task {
            ReplicaTask::Flush => {
                for day in 0..DAYS {
                    store.seal(day);
                    store.flush(day, committed, self.mutation);
                }
            }
            ReplicaTask::Compact => (0..DAYS).for_each(|day| store.compact(day, self.mutation)),
            ReplicaTask::Retire => {
                // After a restart, the state machine must know that the entries up to the base are committed.
                store.write_rows(committed, disk.committed);
                store.retire_entries();
            }
            ReplicaTask::Install => (0..DAYS).for_each(|day| self.install(store, day, committed)),
            ReplicaTask::Upload => match store.upload.take() {
                Some(upload) => store.upload = self.continue_upload(upload, view.is_writable),
                None if may_start => {
                    let upload = (0..DAYS).find_map(|day| self.start_upload(store, day, committed));
                    store.upload = upload;
                }
                None => return Ok(()),
            },
            ReplicaTask::Sweep => match store.sweep.take() {
                Some(sweep) => self.finish_sweep(&sweep)?,
                None if may_start => store.sweep = Some(start_sweep(store)),
                None => return Ok(()),
            },
        }
        store.events.drain(..).for_each(|event| self.stats.record(event));
        self.history.check_replica(store)
    }

    /// Plans the objects of a frozen day. Reuses the object of a class without late data.
    fn start_upload(&mut self, store: &mut SimStore, day: usize, committed: Seq) -> Option<SimUpload> {
        let TieringStep::Upload(freeze) = store.next_step(day, committed) else { return None };
        store.flush(day, committed, self.mutation);
        let (mut objects, mut pending) = (Vec::new(), Vec::new());
        for class in 0..CLASSES {
            let installed = store.installed_objects(day).iter().find(|object| object.class == class).copied();
            if let Some(local_writes) = store.frozen_writes(day, freeze).select_class(class) {
                let writes = installed.map_or(local_writes, |object| object.writes.combine(local_writes));
                let object = SimObject { id: self.rng.random(), day, class, freeze, writes };
                objects.push(object);
                pending.push(object);
            } else if let Some(object) = installed {
                objects.push(object);
                self.stats.record(TieringEvent::ReusedObject);
            }
        }
        if objects.is_empty() {
            return None;
        }
        Some(SimUpload { record: ColdEntry { day_ms: day as i64, freeze, objects }, pending })
    }

    /// Writes the next object. Returns `None` if the upload has failed or is canceled.
    fn continue_upload(&mut self, mut upload: SimUpload, is_writable: bool) -> Option<SimUpload> {
        // A former primary is slow to cancel, so it may be the primary again when its upload ends.
        if !is_writable && self.rng.random_bool(0.05) {
            self.stats.record(TieringEvent::CanceledUpload);
            return None;
        }
        let Some(object) = upload.pending.pop() else { return Some(upload) };
        let is_written = self.try_request();
        // A request that times out may still have created the object.
        if is_written || self.rng.random_bool(0.5) {
            self.bucket.push(object);
        }
        is_written.then_some(upload)
    }

    /// Installs the committed record of a day, if the replica can read its objects.
    fn install(&mut self, store: &mut SimStore, day: usize, committed: Seq) {
        let ignores_commit = self.mutation == Some(ProtocolMutation::InstallUncommittedRecord);
        let step = store.next_step(day, if ignores_commit { store.applied } else { committed });
        let TieringStep::Install(record) = step else { return };
        store.flush(day, committed, self.mutation);
        if !store.has_memtables_before(day, record.freeze)
            && self.try_request()
            && record.objects.iter().all(|object| self.bucket.contains(object))
        {
            store.install(&record);
        }
    }

    /// Lists the bucket and deletes the garbage. There is no delay, because safety must not depend on one.
    fn finish_sweep(&mut self, sweep: &SimSweep) -> Result<(), String> {
        let ignores_freeze = self.mutation == Some(ProtocolMutation::DeleteUnreferencedObjects);
        let is_garbage = |object: &SimObject| {
            !sweep.live.contains(object)
                && (ignores_freeze || sweep.days[object.day].supersedes(object.freeze))
        };
        let garbage: Vec<SimObject> = self.bucket.iter().copied().filter(is_garbage).collect();
        for object in garbage {
            if !self.try_request() {
                break;
            }
            if self.history.is_live(&object) {
                return Err(format!("a sweep deleted {object:?}, which the latest committed record lists"));
            }
            self.bucket.retain(|other| other.id != object.id);
            self.stats.record(TieringEvent::DeletedObject);
        }
        Ok(())
    }

    /// Simulates another cluster that writes as many entries as there are `payloads`, and converts its backup as
    /// a restore does. Replaces some of the payloads, and returns the stored state. The shard must be empty.
    pub(super) fn restore_backup(&mut self, payloads: &mut [u64]) -> Result<StoredState, String> {
        let mut source = SimDisk::default();
        for payload in payloads {
            let (previous, seq) = (source.committed, source.committed.next());
            *payload = self.next_payload(&mut source, previous).unwrap_or(*payload);
            source.append((LogPosition { seq, epoch: Epoch(0) }, *payload));
            source.committed = seq;
            self.record_commits(&source, seq)?;
            for _ in 0..BACKUP_STEPS_PER_ENTRY {
                let Some(task) = self.choose_task() else { continue };
                self.run_task(task, &mut source, ReplicaView { committed: seq, is_writable: true })?;
            }
        }
        self.apply_entries(&mut source);
        self.stats = TieringStats::default();
        if (0..DAYS).any(|day| source.store.next_step(day, source.committed) != TieringStep::Idle) {
            self.stats.record(TieringEvent::RestoreDuringMove);
        }
        // A backup has only the installed objects, so all records lose their objects.
        self.bucket = source.store.all_installed_objects();
        self.history.retain_installed(&source.store);
        let mut stored = source.store.stored;
        if self.mutation != Some(ProtocolMutation::RestoreUninstalledRecord) {
            stored.rows.values_mut().for_each(|entry| entry.objects.clear());
            for content in &mut self.contents {
                if let EntryContent::Tiering(entry) = content {
                    entry.objects.clear();
                }
            }
        }
        Ok(stored)
    }
}

fn start_sweep(store: &SimStore) -> SimSweep {
    SimSweep { days: std::array::from_fn(|day| store.day_contents(day)), live: store.all_installed_objects() }
}

//! Replays shards after startup: loads their state rows, then applies their WAL entries.
//!
//! The store opens before the replay. A caller that needs a shard's in-memory state replays the shard or
//! waits for the thread that does, so a partly replayed shard is never visible. Epoch, WAL base and manifest
//! are available from the start.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};

use tricord_model::{Seq, ShardId};

use crate::parallel::parallel_map;
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::shard::state::Meta;
use crate::store_core::StoreCore;
use crate::window::keys;
use crate::{Entry, Error, Progress, Store};

/// Bytes of entries to read per batch, small enough to still be in the CPU cache when they are applied.
const AT_ONCE: usize = 256 << 10;

impl Store {
    /// Replays all shards in parallel. Calls `go_on` after each shard and stops if it returns `false`.
    ///
    /// # Errors
    /// [`Error`] if the disk fails. The affected shard is fenced and the other shards are still replayed.
    pub fn replay(&self, go_on: &dyn Fn(Progress) -> bool) -> Result<(), Error> {
        let core = &*self.core;
        let handles = core.shards.all();
        let total_bytes = handles.iter().map(|handle| handle.unread.bytes).sum();
        let is_stopped = AtomicBool::new(false);
        let read = |handle: &ShardHandle, tell: &Sender<u64>| {
            if is_stopped.load(Ordering::Relaxed) {
                return Ok(());
            }
            let read = read_back(core, handle).clone();
            // The receiver lives until all shards are done.
            let _ = tell.send(handle.unread.bytes);
            read
        };
        let (tell, told) = channel();
        let replayed = std::thread::scope(|scope| {
            let all = scope.spawn(move || parallel_map(&handles, usize::MAX, |handle| read(handle, &tell)));
            let mut done_bytes = 0;
            for bytes in told {
                done_bytes += bytes;
                is_stopped.fetch_or(!go_on(Progress { done_bytes, total_bytes }), Ordering::Relaxed);
            }
            all.join().map_err(|_| Error::Io("a thread that replays the log panicked".to_owned()))
        });
        replayed??.into_iter().collect()
    }

    /// Returns whether all shards are replayed. This is one atomic load, so callers need not cache the
    /// result.
    #[must_use]
    pub fn is_replayed(&self) -> bool {
        self.core.shards.are_replayed()
    }
}

/// Replays a shard once and returns the result of that replay. The caller must not hold the shard's lock.
#[inline]
pub(crate) fn read_back<'h>(core: &StoreCore, handle: &'h ShardHandle) -> &'h Result<(), Error> {
    handle.read_back.get_or_init(|| {
        let read = read_rows_back(core, handle).and_then(|()| apply_unread(core, handle));
        if let Err(error) = &read {
            tracing::error!(shard = handle.id.0, %error, "the shard cannot be read: it is fenced");
            handle.state.write().damage = Some(error.clone());
        }
        // Spill now, or the samples of all shards would be in memory together. Maintenance retries and
        // reports a failure.
        let _ = core.spill(handle);
        core.shards.finish_replay();
        read
    })
}

fn read_rows_back(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    if !handle.unread.has_rows {
        return Ok(());
    }
    let meta = Meta::of(&handle.state.read());
    let loaded = core.rows.load(handle.id, meta);
    let state = &mut *handle.state.write();
    match loaded {
        Ok(mut shard) => {
            shard.succeed(state);
            *state = shard;
        }
        Err(error) if error.is_damage() => fence_rows(core, state, error),
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Fences a shard whose state rows are corrupt.
pub(crate) fn fence_rows(core: &StoreCore, shard: &mut Shard, error: Error) {
    tracing::error!(
        shard = shard.id.0, %error,
        "the shard's rows are damaged: it is fenced until it is restored or copied again from another replica. Look at \
         the directory with `tricord check`"
    );
    core.damages.count();
    shard.damage = Some(error);
}

/// Applies the entries that were in the WAL at startup. The WAL's apply thread handles later entries.
fn apply_unread(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    let (after, through) = (handle.state.read().base.seq, handle.unread.through);
    // An entry that fails to apply has already fenced the shard.
    visit_entries(core, handle.id, after, through, |entry| Ok(core.apply_to(handle, entry).is_ok()))
}

/// Rebuilds a shard from its state rows and its truncated WAL. A failure fences the shard, because its memory
/// still holds the truncated entries.
pub(crate) fn rebuild(core: &StoreCore, handle: &Arc<ShardHandle>) -> Result<(), Error> {
    {
        let mut state = handle.state.write();
        match rebuilt(core, &state) {
            Ok(shard) => *state = shard,
            Err(error) => {
                state.damage = Some(error.clone());
                return Err(error);
            }
        }
    }
    handle.measure();
    Ok(())
}

fn rebuilt(core: &StoreCore, state: &Shard) -> Result<Shard, Error> {
    let meta = core.rocks.get(keys::STATE, &keys::row(state.id, keys::Row::Meta)).map_err(Error::from);
    let meta = core.rows.health.note(meta)?;
    let meta = meta.ok_or_else(|| Error::corrupt(format!("shard {} has no row", state.id)))?;
    let mut shard = core.rows.load(state.id, Meta::decode(&meta)?)?;
    shard.succeed(state);
    let (after, last) = (shard.base.seq, core.log()?.position(state.id).seq);
    visit_entries(core, state.id, after, last, |entry| shard.apply(entry).map(|_| true))?;
    Ok(shard)
}

/// Visits a shard's entries in `(after, through]` until the visitor returns `false`.
fn visit_entries(
    core: &StoreCore,
    shard: ShardId,
    mut after: Seq,
    through: Seq,
    mut visit: impl FnMut(&Entry) -> Result<bool, Error>,
) -> Result<(), Error> {
    while after < through {
        let entries = core.log()?.entries(shard, after, AT_ONCE)?.filter(|entries| !entries.is_empty());
        let gap = || Error::corrupt(format!("the log of shard {shard} has a gap"));
        for entry in entries.ok_or_else(gap)? {
            if entry.seq > through || !visit(&entry)? {
                return Ok(());
            }
            after = entry.seq;
        }
    }
    Ok(())
}

impl Shard {
    /// Copies from `previous` the state that is recorded in neither the state rows nor the WAL.
    fn succeed(&mut self, former: &Self) {
        self.manifest = former.manifest.clone();
        self.committed = former.committed;
        self.epoch = former.epoch;
        self.registry.raise_next_id(former.registry.next_id());
    }
}

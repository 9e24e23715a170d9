//! Bringing shards back into memory after a start: their rows, then their entries in the log.
//!
//! A store is open before that. Whoever needs what a shard has in memory reads it back himself, or waits for the thread that
//! does, so nobody sees a part of it. Epoch, base and manifest of a shard are known from the beginning.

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

/// Bytes of entries that are read before they are applied: processors still have them in their caches then.
const AT_ONCE: usize = 256 << 10;

impl Store {
    /// Reads all shards back into memory, in parallel, as long as `go_on` says so. It is asked after each shard.
    ///
    /// # Errors
    /// [`Error`] when the disk fails. The shard is fenced then, and the others are read all the same.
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
            // It is listened to until all are done.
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

    /// Whether all shards are back in memory. One atomic load, so callers need not cache the result.
    #[must_use]
    pub fn is_replayed(&self) -> bool {
        self.core.shards.are_replayed()
    }
}

/// Has a shard in memory on return; answers how that went. Not while the shard's state is locked.
#[inline]
pub(crate) fn read_back<'h>(core: &StoreCore, handle: &'h ShardHandle) -> &'h Result<(), Error> {
    handle.read_back.get_or_init(|| {
        let read = read_rows_back(core, handle).and_then(|()| apply_unread(core, handle));
        if let Err(error) = &read {
            tracing::error!(shard = handle.id.0, %error, "the shard cannot be read: it is fenced");
            handle.state.write().damage = Some(error.clone());
        }
        // Or all samples would be in memory at once. Maintenance tries again, and tells what fails.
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

/// Fences a shard whose rows are damaged.
pub(crate) fn fence_rows(core: &StoreCore, shard: &mut Shard, error: Error) {
    tracing::error!(
        shard = shard.id.0, %error,
        "the shard's rows are damaged: it is fenced until it is restored or copied again from another replica. Look at \
         the directory with `tricord check`"
    );
    core.damages.count();
    shard.damage = Some(error);
}

/// Applies the entries that were in the log at the start. Later ones come from the log's own thread.
fn apply_unread(core: &StoreCore, handle: &ShardHandle) -> Result<(), Error> {
    let (after, through) = (handle.state.read().base.seq, handle.unread.through);
    // What cannot be applied has fenced the shard.
    visit_entries(core, handle.id, after, through, |entry| Ok(core.apply_to(handle, entry).is_ok()))
}

/// Puts a shard together again from its rows and what is left of its log. Where that fails it is fenced, as it has
/// what the log has no more.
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

/// Visits a shard's entries behind one and up to another, until the visitor answers `false`.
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
    /// Takes over what rows and log do not say from the one whose place it takes.
    fn succeed(&mut self, former: &Self) {
        self.manifest = former.manifest.clone();
        self.committed = former.committed;
        self.epoch = former.epoch;
        self.registry.raise_next_id(former.registry.next_id());
    }
}

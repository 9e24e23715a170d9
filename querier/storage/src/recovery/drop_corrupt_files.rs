//! Giving up what is lost of windows: files that are gone, or damaged inside, hold up what is written beside them, but
//! several shards share them. So what the others had in them is fenced, and the manifest copy says so, before a file is
//! let go. One that is only damaged inside stays as long as any other shard is answered from it and it is not in the
//! way; where it is, what can be read of the others is rewritten first.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_model::ShardId;
use tricord_rocks::Broken;

use super::lost_files::LostFiles;
use crate::Error;
use crate::shard::ManifestEntry;
use crate::shard::handle::ShardHandle;
use crate::store::Inner;
use crate::window::keys::{self, Generation};
use crate::window::manifest::generations_of;

/// So much is written at once of what is copied.
const COPIED_BYTES: usize = 8 << 20;

impl Inner {
    /// Lets go of sorted files that are not there any more, not whole, or of no use, while a shard is removed.
    pub(crate) fn give_up_broken(&self, removed: ShardId) -> Result<(), Error> {
        if self.damages.counts().found == 0 {
            return Ok(());
        }
        let handles: Vec<_> = self.handles().into_iter().filter(|handle| handle.id != removed).collect();
        let (mut lost, mut shared) = (self.rocks.broken(keys::INDEX)?, Vec::new());
        lost.extend(self.rocks.broken(keys::DATA)?);
        for file in lost.extract_if(.., |file| file.is_there && serves(file, &handles)) {
            if file.level > 0 && self.is_in_the_way(&file, removed)? {
                shared.push(file);
            }
        }
        if shared.is_empty() {
            return self.let_go(&handles, lost, &BTreeSet::new());
        }
        // Meanwhile what is rewritten stays on the first level, of which no file goes with a range of keys.
        self.rocks.without_compactions(keys::INDEX, &mut || {
            self.rocks.without_compactions(keys::DATA, &mut || {
                let mut unreadable = BTreeSet::new();
                shared.iter().try_for_each(|file| self.write_anew(file, &handles, &mut unreadable))?;
                [keys::INDEX, keys::DATA].iter().try_for_each(|family| self.rocks.flush(family))?;
                self.let_go(&handles, lost.clone(), &unreadable)?;
                self.drop_files(&shared)
            })
        })
    }

    /// Whether a file that is damaged inside keeps a shard's keys from being read, those that are written from now on,
    /// too.
    fn is_in_the_way(&self, file: &Broken, shard: ShardId) -> Result<bool, Error> {
        for of in self.possible_generations() {
            let prefix = keys::shard(of, shard);
            if !overlaps(file, &prefix) {
                continue;
            }
            match self.rocks.scan(&file.family, &prefix, &keys::after(&prefix), &mut |_, _| Ok(true)) {
                Err(Error::Rocks(error)) if error.is_corruption() => {
                    if error.names_no_file() || error.to_string().contains(&file.name) {
                        return Ok(true);
                    }
                }
                other => other?,
            }
        }
        Ok(false)
    }

    /// Rewrites what lies between the first and the last key of a file, of all shards that are answered from it. Adds
    /// those of which something cannot be read.
    fn write_anew(
        &self,
        file: &Broken,
        handles: &[Arc<ShardHandle>],
        unreadable: &mut BTreeSet<(ShardId, Generation)>,
    ) -> Result<(), Error> {
        for handle in handles {
            let generations: Vec<_> = generations_of(&handle.state.read().manifest).collect();
            for of in generations.into_iter().filter(|of| may_have(file, handle.id, *of)) {
                let (prefix, listed) = (keys::shard(of, handle.id), keys::manifest_entry(of, handle.id));
                for (from, to) in [(&listed, keys::after(&listed)), (&prefix, keys::after(&prefix))] {
                    let to = to.min([&file.last[..], &[0]].concat());
                    match self.copy(&file.family, from.max(&file.first), &to) {
                        Err(error) if error.is_damage() => drop(unreadable.insert((handle.id, of))),
                        other => other?,
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes pairs once more, in front of where they are; they are on disk with the next flush.
    fn copy(&self, family: &str, from: &[u8], to: &[u8]) -> Result<(), Error> {
        if from >= to {
            return Ok(());
        }
        let mut batch = self.rocks.batch();
        self.rocks.scan(family, from, to, &mut |key, value| {
            batch.put(family, key, value);
            if batch.size_bytes() >= COPIED_BYTES {
                self.rocks.write(std::mem::replace(&mut batch, self.rocks.batch()), false)?;
            }
            Ok::<_, Error>(true)
        })?;
        Ok(self.rocks.write(batch, false)?)
    }

    /// Lets go of files, once what the other shards had in them is fenced, and what else is `unreadable` of them.
    fn let_go(
        &self,
        handles: &[Arc<ShardHandle>],
        files: Vec<Broken>,
        unreadable: &BTreeSet<(ShardId, Generation)>,
    ) -> Result<(), Error> {
        if files.is_empty() && unreadable.is_empty() {
            return Ok(());
        }
        for handle in handles {
            let had = |shard: ShardId, of: Generation, _: &ManifestEntry| {
                let was_in = |file: &Broken| match &*file.family {
                    keys::INDEX => overlaps(file, &keys::shard(of, shard)),
                    _ => may_have(file, shard, of),
                };
                unreadable.contains(&(shard, of)) || files.iter().any(was_in)
            };
            self.lose(handle.id, &mut handle.state.write().manifest, had);
        }
        self.write_manifest_copy()?;
        self.remove_lost_manifest_entries()?;
        self.drop_files(&files)?;
        // RocksDB keeps those of the first level until the next start. Only now that what they had hidden is removed,
        // too: it is not looked for when they go.
        let kept: BTreeSet<String> =
            files.into_iter().filter(|file| file.level == 0).map(|file| file.name).collect();
        if kept.is_empty() { Ok(()) } else { LostFiles::note_let_go(&self.config, kept) }
    }

    fn drop_files(&self, files: &[Broken]) -> Result<(), Error> {
        for family in [keys::INDEX, keys::DATA] {
            let files: Vec<_> = files.iter().filter(|file| file.family == family).cloned().collect();
            self.rocks.drop_broken(family, &files)?;
            for Broken { name, .. } in files {
                tracing::warn!(family, file = name, "a sorted file that is gone or damaged is given up");
            }
        }
        Ok(())
    }

    /// Takes out of a shard's manifest entries those of generations that are lost, and fences their time.
    pub(crate) fn lose(
        &self,
        shard: ShardId,
        manifest: &mut BTreeMap<i64, Vec<ManifestEntry>>,
        mut is_lost: impl FnMut(ShardId, Generation, &ManifestEntry) -> bool,
    ) {
        for (window_ms, of_window) in &mut *manifest {
            let has_something = |listed: &ManifestEntry| listed.records.total() > 0;
            let lost = |listed: &mut ManifestEntry| {
                has_something(listed) && is_lost(shard, listed.generation(*window_ms), listed)
            };
            for listed in of_window.extract_if(.., lost) {
                let span_ms = self.config.window_ms.saturating_mul(i64::from(listed.windows));
                self.damages.lose(shard, *window_ms, listed, span_ms);
            }
        }
        manifest.retain(|_, of_window| !of_window.is_empty());
    }
}

/// Whether one of these shards may be answered from a file: it is not fenced, and has something in it that counts.
fn serves(file: &Broken, handles: &[Arc<ShardHandle>]) -> bool {
    handles.iter().any(|handle| {
        let state = handle.state.read();
        state.damage.is_none() && generations_of(&state.manifest).any(|of| may_have(file, handle.id, of))
    })
}

/// Whether anything of a shard's generation, or its manifest entry, may have been in a file.
fn may_have(file: &Broken, shard: ShardId, of: Generation) -> bool {
    let listed = keys::manifest_entry(of, shard);
    overlaps(file, &keys::shard(of, shard)) || (file.first <= listed && listed <= file.last)
}

/// Whether anything with a prefix may have been in a file.
fn overlaps(file: &Broken, prefix: &[u8]) -> bool {
    prefix <= file.last.as_slice() && keys::after(prefix) > file.first
}

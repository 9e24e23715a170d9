//! Splits the generations that cover a month into days.
//!
//! Each generation is rewritten on its own and keeps its WAL positions, so a split is valid regardless of the
//! shard's base and of freezes. Generations with the same start are ordered by number. Late generations that
//! start with a day are therefore rewritten too, so that they still follow the month's data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use tricord_model::ShardId;

use super::plan::{CompactionPlan, ShardSources};
use super::{Compactor, ManifestChange};
use crate::Error;
use crate::generation::sst_writer::RollingSstWriter;
use crate::generation::{CompactionWriter, ThrottleFn};
use crate::keys::GenerationId;
use crate::manifest::{ManifestEntry, WINDOWS_PER_DAY, WINDOWS_PER_MONTH, day_len_ms, day_start};
use crate::shard::Shard;
use crate::store_core::StoreCore;

impl Compactor {
    /// Splits the months that start in `starts` and that [`StoreCore::allows_month`] rejects. Skips corrupt
    /// months. The caller holds the compaction lock.
    pub(crate) fn split_months(
        &self,
        starts: RangeInclusive<i64>,
        now_ms: i64,
        throttle: ThrottleFn<'_>,
    ) -> Result<(), Error> {
        let mut months: BTreeSet<(i64, u8)> = BTreeSet::new();
        for handle in self.core.handles() {
            let shard = handle.state.read();
            for (start_ms, entries) in shard.manifest.range(starts.clone()) {
                let classes = entries.iter().filter(|entry| entry.is_month()).map(|entry| entry.class);
                let due = classes.filter(|class| should_split(&self.core, &shard, *class, *start_ms, now_ms));
                months.extend(due.map(|class| (*start_ms, class)));
            }
        }

        for (start_ms, class) in months {
            match self.split_month(class, start_ms, now_ms, throttle) {
                Err(error) if error.is_corruption() => {
                    tracing::error!(%error, "cannot split a corrupt month into days")
                }
                result => result?,
            }
            self.remove_obsolete()?;
        }
        Ok(())
    }

    /// Splits one month. Does nothing if its generations change in the meantime.
    fn split_month(
        &self,
        class: u8,
        start_ms: i64,
        now_ms: i64,
        throttle: ThrottleFn<'_>,
    ) -> Result<(), Error> {
        let core = &*self.core;
        let _read_guard = self.read_guard();

        let flush_guard = core.locks.flush();
        let plans = plan_split(core, class, start_ms, now_ms);
        let numbers: Vec<u32> = plans.iter().map(|plan| core.next_generation(plan.start_ms)).collect();
        drop(flush_guard);

        let mut indexes = Vec::new();
        let mut data = Vec::new();
        let mut changes: BTreeMap<ShardId, ManifestChange<'_>> = BTreeMap::new();
        for (plan, number) in plans.iter().zip(numbers) {
            let generation = GenerationId { class, window_ms: plan.start_ms, number };
            let writer =
                CompactionWriter::new(&core.rocks, &core.config, generation, plan.windows, throttle)?;
            let output = writer.build(&self.core, plan)?;
            indexes.push(output.index);
            data.push(output.data);

            for (ShardSources { handle, sources, .. }, entry) in plan.shards.iter().zip(output.manifest) {
                let change = changes.entry(handle.id).or_insert_with(|| ManifestChange {
                    handle,
                    removed: Vec::new(),
                    added: Vec::new(),
                });
                change.removed.extend(sources.iter().filter(|(window_ms, _)| *window_ms == plan.start_ms));
                change.added.push((plan.start_ms, entry));
            }
        }

        let _flush_guard = core.locks.flush();
        let is_unchanged = plans.iter().all(|plan| self.is_current(plan))
            && changes.values().all(|change| is_month_replaced(change, class, start_ms));
        if !is_unchanged {
            return Ok(());
        }

        // The first day's manifest entry replaces the entire month, so all days must be committed atomically.
        RollingSstWriter::ingest_all(indexes)?;
        RollingSstWriter::ingest_all(data)?;
        self.replace_generations(changes.into_values().collect())
    }
}

/// Returns whether a change removes all generations that cover the month. A month that was flushed during the
/// split would take precedence over the new days, although its samples were written later.
fn is_month_replaced(change: &ManifestChange<'_>, class: u8, start_ms: i64) -> bool {
    let shard = change.handle.state.read();
    let mut months = shard.month_generations(start_ms).filter(|entry| entry.class == class);
    months.all(|entry| change.removed.contains(&(start_ms, *entry)))
}

fn should_split(core: &StoreCore, shard: &Shard, class: u8, start_ms: i64, now_ms: i64) -> bool {
    let month = shard.window_range(start_ms, WINDOWS_PER_MONTH);
    let is_intact =
        shard.corruption.is_none() && !core.corruptions.has_corruption_in(shard.id, month.start, month.end);

    is_intact
        && shard.month_generations(start_ms).any(|entry| entry.class == class)
        && !core.allows_month(shard, class, start_ms, now_ms)
}

/// Returns one plan for each day of each generation to rewrite, oldest data first.
fn plan_split(core: &StoreCore, class: u8, start_ms: i64, now_ms: i64) -> Vec<CompactionPlan> {
    let window_len_ms = core.config.window_ms;
    let is_source = |entry: &&ManifestEntry| entry.class == class && entry.cold.is_none();

    // Shards share a plan if it has the same source generation, day and window count.
    let mut plans: BTreeMap<(GenerationId, u16, u16), CompactionPlan> = BTreeMap::new();
    for handle in core.handles() {
        let shard = handle.state.read();
        if !should_split(core, &shard, class, start_ms, now_ms) {
            continue;
        }

        let month = shard.manifest.range(shard.window_range(start_ms, WINDOWS_PER_MONTH));
        for (window_ms, entries) in
            month.filter(|(window_ms, _)| day_start(**window_ms, window_len_ms) == **window_ms)
        {
            for entry in entries.iter().filter(is_source) {
                let windows = entry.window_count.min(WINDOWS_PER_DAY);
                for day in 0..entry.window_count.div_ceil(WINDOWS_PER_DAY) {
                    let day_ms = *window_ms + i64::from(day) * day_len_ms(window_len_ms);
                    let new_plan =
                        || CompactionPlan { class, start_ms: day_ms, windows, shards: Vec::new(), now_ms };
                    let plan =
                        plans.entry((entry.generation(*window_ms), day, windows)).or_insert_with(new_plan);

                    let sources = vec![(*window_ms, *entry)];
                    plan.shards.push(ShardSources {
                        handle: Arc::clone(&handle),
                        sources,
                        tombstones: Vec::new(),
                    });
                }
            }
        }
    }
    plans.into_values().collect()
}

//! Checksums of a shard's data, by which replicas are compared.
//!
//! Replicas flush, compact and purge independently, so their files differ. A checksum therefore covers the
//! records that a query would return, and does not depend on their order. Data in cold storage is shared, so
//! only the references to it are covered.

mod records;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use tricord_model::downsampling::interval_start;
use tricord_model::time_units::HOUR_MS;
use tricord_model::{Seq, ShardId, Tenant};
use tricord_wire::proto::datanode as pb;

use crate::compactor::ShardSources;
use crate::compactor::purge::generation_end_ms;
use crate::keys::GenerationId;
use crate::manifest::{ARCHIVE_CLASS, ManifestEntry};
use crate::shard::Shard;
use crate::shard::handle::ShardHandle;
use crate::store_core::StoreCore;
use crate::{Error, Store};
use records::{RecordSum, WindowSums};

/// Length of the time range that one call of [`Store::checksums`] reads. It divides a day.
pub const CHECKSUM_RANGE_MS: i64 = 3 * HOUR_MS;
/// A rule counts as due this long before its cutoff, because another node's clock may be ahead.
const CLOCK_MARGIN_MS: i64 = HOUR_MS;
/// Maximum number of checksums of metric groups in a response, so that it fits into an RPC message.
const MAX_GROUP_CHECKSUMS: usize = 200_000;
/// The position of the last change of a range that is still changing.
const UNSETTLED: Seq = Seq(u64::MAX);

/// The state of a shard's time range at one moment.
struct RangeState {
    generations: Vec<(i64, ManifestEntry)>,
    /// No later entry that the replica has applied affects the range.
    last_change: Seq,
    /// The last entry that is both applied and committed.
    committed: Seq,
    /// The start of the next range that has a generation.
    next_start_ms: Option<i64>,
    /// The deletions of archives and tenants, which stay readable until this replica purges them.
    deleted_archives: Vec<Arc<crate::tombstone::Tombstone>>,
}

impl RangeState {
    fn new(core: &StoreCore, shard: &Shard, range: &Range<i64>) -> Self {
        let mut state = Self {
            generations: Vec::new(),
            last_change: Seq(0),
            committed: shard.committed.get().min(shard.applied.seq),
            next_start_ms: None,
            deleted_archives: Vec::new(),
        };

        for (window_ms, manifest) in &shard.manifest {
            for entry in manifest {
                let end_ms = generation_end_ms(core, *window_ms, entry);
                if *window_ms < range.end && end_ms > range.start {
                    state.generations.push((*window_ms, *entry));
                    state.last_change =
                        state.last_change.max(entry.through).max(entry.deletes_applied_through);
                }
                if end_ms > range.end && state.next_start_ms.is_none() {
                    state.next_start_ms = Some(interval_start(*window_ms, CHECKSUM_RANGE_MS).max(range.end));
                }
            }
        }

        for tombstone in shard.tombstones.iter() {
            if tombstone.may_hide(Seq(0), range.start, range.end - 1) {
                state.last_change = state.last_change.max(tombstone.seq);
            }
            if tombstone.deletes_archive() {
                state.deleted_archives.push(Arc::clone(tombstone));
            }
        }

        let has_memtables = shard.windows.range(range.clone()).any(|(_, window)| !window.is_empty());
        let installed_freeze = shard.cold_through(range.start).unwrap_or_default();
        let is_moving_to_cold = shard.next_freeze(range.start, installed_freeze).is_some();
        if has_memtables || is_moving_to_cold {
            state.last_change = UNSETTLED;
        }
        state
    }
}

/// The result of listing one tenant's generations in a range.
#[derive(Default)]
struct TenantGenerations {
    /// Whether replicas may remove one of the generations at different times.
    is_expiring: bool,
    cold_references: WindowSums,
}

impl Store {
    /// Returns the checksums of a shard's data in the [`CHECKSUM_RANGE_MS`] from `start_ms`. A range that
    /// has memtables or is moving to cold storage is not read.
    ///
    /// # Errors
    /// [`Error`] if the shard is corrupt. [`Error::Cancelled`] if `cancel` is set or the shard is replaced.
    pub fn checksums(
        self: &Arc<Self>,
        shard: ShardId,
        start_ms: i64,
        now_ms: i64,
        cancel: &Arc<AtomicBool>,
    ) -> Result<pb::ChecksumResponse, Error> {
        self.corruption(shard).map_or(Ok(()), Err)?;
        let _read_guard = self.compactor.read_guard();
        let handle = self.core.handle(shard)?;
        let range = start_ms..start_ms.saturating_add(CHECKSUM_RANGE_MS);
        let latest_now_ms = now_ms.saturating_add(CLOCK_MARGIN_MS);

        let before = RangeState::new(&self.core, &handle.state.read(), &range);
        let tenants = match before.last_change {
            UNSETTLED => BTreeMap::new(),
            _ => list_tenants(&self.core, &handle, &before, start_ms, latest_now_ms)?,
        };

        let mut checksums = Vec::new();
        let mut group_checksums: Vec<pb::WindowChecksum> = Vec::new();
        for (tenant, generations) in tenants {
            let mut reader = self.reader(&[shard], &tenant, i64::MIN).with_cancel(Arc::clone(cancel));
            reader.skips_cold = true;

            let policy = &self.core.config.retention;
            let log_rules = policy.expired_logs(&tenant, latest_now_ms);
            let has_expired_logs = log_rules.iter().any(|rule| rule.before_ms > start_ms);
            let cutoffs = policy.downsampling().cutoffs(&tenant, latest_now_ms);
            let has_due_rule = cutoffs.iter().any(|cutoff| cutoff.before_ms > start_ms);

            let to_checksums = |signal: &str, sums: WindowSums, has_rule: bool| -> Vec<pb::WindowChecksum> {
                let to_checksum = |(window_ms, sum): (i64, RecordSum)| pb::WindowChecksum {
                    tenant: tenant.as_str().to_owned(),
                    signal: signal.to_owned(),
                    window_ms,
                    records: sum.records,
                    hash: sum.hash,
                    may_differ: generations.is_expiring || has_rule,
                };
                sums.0.into_iter().map(to_checksum).collect()
            };

            // The kept samples depend on the release, and stay after their rule is removed.
            let mut samples = WindowSums::default();
            let mut is_downsampled = false;
            for (number, group) in records::sum_samples(&reader, &range)? {
                samples.merge(&group.sums);
                is_downsampled |= group.is_downsampled;
                if group_checksums.len() <= MAX_GROUP_CHECKSUMS {
                    let signal = format!("metrics/{number}");
                    group_checksums.append(&mut to_checksums(&signal, group.sums, group.is_downsampled));
                }
            }

            let mut add = |signal: &str, sums: WindowSums, has_rule: bool| {
                checksums.extend(to_checksums(signal, sums, has_rule));
            };
            add("metrics", samples, has_due_rule || is_downsampled);
            add("logs", records::sum_logs(&reader, &range)?, has_expired_logs);
            add("traces", records::sum_spans(&reader, &range)?, false);
            add("profiles", records::sum_profiles(&reader, &range)?, false);
            add("cold", generations.cold_references, false);
        }

        // An entry that changed the range during the scan is later than `before.committed`.
        let after = RangeState::new(&self.core, &handle.state.read(), &range);
        if !self.core.is_registered(&handle) {
            return Err(Error::Cancelled);
        }
        Ok(pb::ChecksumResponse {
            checksums,
            last_change_seq: before.last_change.max(after.last_change).0,
            committed_seq: before.committed.0,
            next_start_ms: after.next_start_ms,
            metric_groups: (group_checksums.len() <= MAX_GROUP_CHECKSUMS)
                .then_some(pb::MetricGroupChecksums { checksums: group_checksums }),
        })
    }

    /// Marks a shard as corrupt because the range from `start_ms` differs from the other replicas. The mark
    /// lasts until the shard is replaced or the store is closed.
    pub fn mark_diverged(&self, shard: ShardId, start_ms: i64) {
        // No generation has the number 0, and retention never clears a record of this class.
        let generation = GenerationId { class: ARCHIVE_CLASS, window_ms: start_ms, number: 0 };
        let entry = ManifestEntry::from_flush(generation, Seq(0));
        let reason = "its checksums differ from those of the other replicas".to_owned();
        let _ = self.core.corruptions.record_corruption(shard, start_ms, &entry, CHECKSUM_RANGE_MS, reason);
    }
}

/// Lists the tenants that have data in the generations of the range from `start_ms`.
fn list_tenants(
    core: &StoreCore,
    handle: &Arc<ShardHandle>,
    state: &RangeState,
    start_ms: i64,
    now_ms: i64,
) -> Result<BTreeMap<Tenant, TenantGenerations>, Error> {
    let decisions: Vec<_> = {
        let shard = handle.state.read();
        // Another replica may already know that the latest entry is committed.
        let latest = shard.expiry.iter().map(|entry| Arc::clone(&entry.decision));
        latest.chain([core.expiry(&shard, now_ms).decision]).collect()
    };
    let is_class_expiring = |class: u8| {
        let name = core.classes.name(class).unwrap_or_default();
        decisions.iter().any(|decision| start_ms < decision.class_before_ms(name))
    };

    let mut tenants: BTreeMap<Tenant, TenantGenerations> = BTreeMap::new();
    for (window_ms, entry) in &state.generations {
        let sources = vec![(*window_ms, *entry)];
        let sources = ShardSources { handle: Arc::clone(handle), sources, tombstones: Vec::new() };
        for tenant in sources.tenants(core)? {
            let is_expiring = is_class_expiring(entry.class)
                || is_class_expiring(core.classes.number_for_tenant(&tenant))
                || state.deleted_archives.iter().any(|tombstone| tombstone.deletes_all_of(&tenant));

            let generations = tenants.entry(tenant).or_default();
            generations.is_expiring |= is_expiring;
            if entry.cold.is_some() {
                // A freeze has one record, so its position identifies the objects.
                generations.cold_references.add(start_ms, [entry.through.0]);
            }
        }
    }
    Ok(tenants)
}

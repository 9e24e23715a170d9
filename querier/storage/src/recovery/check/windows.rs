//! Verifies the generations: that none is missing, that every block decodes, and that the index, blocks and
//! manifest entries are consistent.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use tricord_model::{ShardId, Tenant, format_timestamp};
use tricord_rocks::RocksDb;

use super::rows::ShardBases;
use super::{CheckFinding, RESYNC_SHARD_ADVICE, StoreChecker};
use crate::cold::source::check_descriptors;
use crate::generation::corruption::CorruptionRegistry;
use crate::generation::{CheckStats, DiskReadContext, ReadCache, StoredTenant, catalog};
use crate::manifest::{ManifestEntry, StoredManifest};
use crate::signal::{RecordCounts, Signal};
use crate::{Error, keys, logs, metrics, profiles, traces};

/// One generation of one shard.
#[derive(Clone, Copy)]
struct ShardGeneration {
    shard: ShardId,
    window_ms: i64,
    entry: ManifestEntry,
}

impl ShardGeneration {
    fn end_ms(&self, window_len_ms: i64) -> i64 {
        self.window_ms.saturating_add(window_len_ms.saturating_mul(i64::from(self.entry.window_count)))
    }
}

/// The remedy for a corrupt level 0 file.
const RESTART_ADVICE: &str = "start the node, which drops the file and reports any lost data (usually little or none); then stop \
     it and run the check again";

impl StoreChecker<'_> {
    pub(super) fn check_windows(&mut self, rocks: &RocksDb, shards: &ShardBases) -> Result<(), Error> {
        if !self.check_files(rocks)? {
            return Ok(());
        }

        let manifest = match StoredManifest::read(rocks, self.window_ms, &self.ledger.generations()) {
            Ok(manifest) => manifest,
            Err(error) if error.is_corruption() => {
                let path = rocks.path().display().to_string();
                self.report_problem(
                    &path,
                    error.to_string(),
                    "windows of any shard",
                    super::RESTORE_DIRECTORY_ADVICE,
                );
                StoredManifest::default()
            }
            Err(error) => return Err(error),
        };

        for (shard, window_ms, entry) in self.ledger.missing_generations(&manifest) {
            let problem = "generation was flushed but is missing from RocksDB".to_owned();
            self.report_corrupt_generation(rocks, ShardGeneration { shard, window_ms, entry }, problem);
        }

        let mut generations = Vec::new();
        for (shard, shard_manifest) in manifest.live.iter().filter(|(shard, _)| shards.contains_key(shard)) {
            for (window_ms, manifest) in shard_manifest {
                generations.extend(manifest.iter().map(|entry| ShardGeneration {
                    shard: *shard,
                    window_ms: *window_ms,
                    entry: *entry,
                }));
            }
        }
        generations.sort_unstable_by_key(|generation| {
            (generation.window_ms, generation.entry.number, generation.shard)
        });

        for (index, generation) in generations.iter().enumerate() {
            self.report_progress("windows", index as u64, generations.len() as u64);
            self.report.looked.windows += 1;
            match self.check_generation(rocks, *generation) {
                Ok(()) => {}
                Err(Error::CorruptRange { reason, .. } | Error::Corrupt(reason)) => {
                    self.report_corrupt_generation(rocks, *generation, reason)
                }
                Err(error) if error.is_corruption() => {
                    self.report_corrupt_generation(rocks, *generation, error.to_string())
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Opens every SST file with a point read, which covers the parts of a file that a scan skips. Returns
    /// whether the generations can be read. A corrupt level 0 file makes them unreadable, because only a
    /// startup removes it from RocksDB's file list.
    fn check_files(&mut self, rocks: &RocksDb) -> Result<bool, Error> {
        let mut can_read = true;
        for family in keys::FAMILIES {
            let mut corrupt_files = Vec::new();
            for (path, first_key) in rocks.first_keys(family.name)? {
                match rocks.get(family.name, &first_key) {
                    Ok(_) => {}
                    Err(error) if error.is_corruption() => corrupt_files.push((path, error.to_string())),
                    Err(error) => return Err(error.into()),
                }
            }

            let mut broken_l0_files = rocks.corrupt_files(family.name)?;
            broken_l0_files.retain(|file| file.level == 0 && family.name != keys::STATE);
            can_read &= broken_l0_files.is_empty();

            for (path, error) in corrupt_files {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let (lost, advice) = if broken_l0_files.iter().any(|file| file.name == name) {
                    (
                        "the contents of the file; windows cannot be checked until the node has started \
                         without it",
                        RESTART_ADVICE,
                    )
                } else if error.contains(&name) || !error.contains(".sst") {
                    ("the contents of the file; the affected windows are listed below", RESYNC_SHARD_ADVICE)
                } else {
                    // The read failed because of another file, which gets its own finding.
                    continue;
                };
                self.report_problem(&path.display().to_string(), error, lost, advice);
            }
        }
        Ok(can_read)
    }

    fn report_corrupt_generation(&mut self, rocks: &RocksDb, generation: ShardGeneration, problem: String) {
        let until_ms = generation.end_ms(self.window_ms);
        let from = format_timestamp(generation.window_ms);
        let until = format_timestamp(until_ms);
        self.add_finding(CheckFinding {
            place: rocks.path().display().to_string(),
            what: format!(
                "shard {}, {from} to {until} (generation {}): {problem}",
                generation.shard, generation.entry.number
            ),
            shard: Some(generation.shard.0),
            from_ms: Some(generation.window_ms),
            until_ms: Some(until_ms),
            lost: format!("up to {}", generation.entry.records),
            advice: RESYNC_SHARD_ADVICE.to_owned(),
        });
    }

    fn check_generation(&mut self, rocks: &RocksDb, generation: ShardGeneration) -> Result<(), Error> {
        let mut stats = self.report.looked;
        let actual = read_generation(rocks, self.window_ms, generation, &mut stats)?;
        self.report.looked = stats;
        check_record_counts(actual, &generation.entry)
    }
}

/// Returns whether a shard's generation is complete and readable.
pub(crate) fn is_generation_intact(
    rocks: &RocksDb,
    window_len_ms: i64,
    shard: ShardId,
    (window_ms, entry): (i64, ManifestEntry),
) -> bool {
    let generation = ShardGeneration { shard, window_ms, entry };
    let actual = read_generation(rocks, window_len_ms, generation, &mut CheckStats::default());
    actual.and_then(|actual| check_record_counts(actual, &entry)).is_ok()
}

/// Returns the tenants that have index or data keys in a generation.
fn list_tenants(rocks: &RocksDb, generation: ShardGeneration) -> Result<BTreeSet<Tenant>, Error> {
    let prefix = keys::shard(generation.entry.generation(generation.window_ms), generation.shard);
    let mut tenants = BTreeSet::new();
    for family in [keys::INDEX, keys::DATA] {
        let mut cursor = rocks.cursor(family, &prefix, &keys::prefix_end(&prefix))?;
        while let Some((key, _)) = cursor.item() {
            let name =
                keys::parse_tenant(&prefix, key).and_then(|name| Tenant::from_internal_name(name).ok());
            let tenant =
                name.ok_or_else(|| Error::corrupt(format!("malformed key in column family {family}")))?;

            cursor.seek(&keys::prefix_end(&keys::tenant(
                generation.entry.generation(generation.window_ms),
                generation.shard,
                &tenant,
            )));
            tenants.insert(tenant);
        }
        cursor.status()?;
    }
    Ok(tenants)
}

/// Fails if the record counts of a generation differ from its manifest entry.
fn check_record_counts(actual: RecordCounts, entry: &ManifestEntry) -> Result<(), Error> {
    if actual == entry.records {
        return Ok(());
    }
    Err(Error::corrupt(format!(
        "generation contains {actual}, but its manifest entry specifies {}",
        entry.records
    )))
}

/// Reads and verifies an entire generation, and returns its record counts. For a cold generation, verifies only
/// the page descriptors.
fn read_generation(
    rocks: &RocksDb,
    window_len_ms: i64,
    generation: ShardGeneration,
    stats: &mut CheckStats,
) -> Result<RecordCounts, Error> {
    let ShardGeneration { shard, window_ms, entry } = generation;
    if window_ms.rem_euclid(window_len_ms.max(1)) != 0 {
        return Err(Error::corrupt("generation does not start at a window boundary"));
    }
    if entry.cold.is_some() {
        let prefix = keys::shard(entry.generation(window_ms), shard);
        return check_descriptors(rocks, &prefix, &entry).map(|()| entry.records);
    }

    let corruptions = CorruptionRegistry::quiet();
    let context = DiskReadContext {
        rocks,
        cold: None,
        corruptions: &corruptions,
        shards: None,
        window_len_ms,
        io_policy: None,
    };

    let mut records = RecordCounts::default();
    for tenant in &list_tenants(rocks, generation)? {
        let cache = &ReadCache::new(0, 0);
        let bytes_read = &AtomicU64::new(0);
        let stored_tenant =
            StoredTenant { window_ms, entry, window_len_ms, context, shard, tenant, cache, bytes_read };

        records[Signal::Metrics] += metrics::check::check(&stored_tenant, stats)?;
        records[Signal::Traces] += traces::check::check(&stored_tenant, stats)?;
        records[Signal::Logs] += logs::check::check(&stored_tenant)?;
        records[Signal::Profiles] += profiles::check::check(&stored_tenant)?;
        catalog::check(&stored_tenant)?;
    }

    stats.logs += records[Signal::Logs];
    stats.profiles += records[Signal::Profiles];
    Ok(records)
}

//! Verifies the generations: that none is missing, that every block decodes, and that the index, blocks and
//! manifest entries are consistent.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicU64;

use tricord_model::{ShardId, Tenant, moment};
use tricord_rocks::Rocks;

use super::rows::Bases;
use super::{Check, Finding, Looked, REPLACE};
use crate::Error;
use crate::recovery::damage::Damages;
use crate::shard::ManifestEntry;
use crate::signal::{Records, SIGNALS};
use crate::window::cache::ReadCache;
use crate::window::disk::{DiskReadContext, GenerationReader};
use crate::window::keys;
use crate::window::manifest::Manifest;

/// One generation of one shard.
#[derive(Clone, Copy)]
struct ShardGeneration {
    shard: ShardId,
    window_ms: i64,
    listed: ManifestEntry,
}

impl ShardGeneration {
    fn end_ms(&self, window_len_ms: i64) -> i64 {
        self.window_ms.saturating_add(window_len_ms.saturating_mul(i64::from(self.listed.windows)))
    }
}

/// The remedy for a corrupt level 0 file.
const START: &str = "start the node: it goes on without the file and says what is lost, which is mostly nothing or little; \
                     then stop it and look again";

impl Check<'_> {
    pub(super) fn windows(&mut self, rocks: &Rocks, shards: &Bases) -> Result<(), Error> {
        if !self.files(rocks)? {
            return Ok(());
        }
        let manifest = match Manifest::read(rocks, self.window_ms, &self.manifest_copy.generations()) {
            Ok(manifest) => manifest,
            Err(error) if error.is_damage() => {
                let place = rocks.path().display().to_string();
                self.find(&place, error.to_string(), "windows of any shard", super::RESTORE);
                Manifest::default()
            }
            Err(error) => return Err(error),
        };
        for (shard, window_ms, listed) in self.manifest_copy.missing(&manifest) {
            let what = "it was written out, and RocksDB does not have it any more".to_owned();
            self.damaged(rocks, ShardGeneration { shard, window_ms, listed }, what);
        }
        let mut parts = Vec::new();
        for (shard, of_shard) in manifest.live.iter().filter(|(shard, _)| shards.contains_key(shard)) {
            for (window_ms, manifest) in of_shard {
                parts.extend(manifest.iter().map(|listed| ShardGeneration {
                    shard: *shard,
                    window_ms: *window_ms,
                    listed: *listed,
                }));
            }
        }
        parts.sort_unstable_by_key(|part| (part.window_ms, part.listed.number, part.shard));
        for (at, part) in parts.iter().enumerate() {
            self.tell("windows", at as u64, parts.len() as u64);
            self.report.looked.windows += 1;
            match self.part(rocks, *part) {
                Ok(()) => {}
                Err(Error::Damaged { why, .. } | Error::Corrupt(why)) => self.damaged(rocks, *part, why),
                Err(error) if error.is_damage() => self.damaged(rocks, *part, error.to_string()),
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Opens every SST file with a point read, which covers the parts of a file that a scan skips. Returns
    /// whether the generations can be read. They cannot while a level 0 file is broken, because only a
    /// startup removes it from RocksDB's file list.
    fn files(&mut self, rocks: &Rocks) -> Result<bool, Error> {
        let mut can_read = true;
        for family in keys::FAMILIES {
            let mut damaged = Vec::new();
            for (path, first) in rocks.first_keys(family.name)? {
                match rocks.get(family.name, &first) {
                    Ok(_) => {}
                    Err(error) if error.is_corruption() => damaged.push((path, error.to_string())),
                    Err(error) => return Err(error.into()),
                }
            }
            let mut first_level = rocks.broken(family.name)?;
            first_level.retain(|file| file.level == 0 && family.name != keys::STATE);
            can_read &= first_level.is_empty();
            for (path, error) in damaged {
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let (lost, advice) = if first_level.iter().any(|file| file.name == name) {
                    (
                        "what was in the file: windows cannot be looked at before the node has started without it",
                        START,
                    )
                } else if error.contains(&name) || !error.contains(".sst") {
                    ("what is in the file; windows that need it are named below", REPLACE)
                } else {
                    // The read failed because of another file, which gets its own finding.
                    continue;
                };
                self.find(&path.display().to_string(), error, lost, advice);
            }
        }
        Ok(can_read)
    }

    fn damaged(&mut self, rocks: &Rocks, part: ShardGeneration, what: String) {
        let until_ms = part.end_ms(self.window_ms);
        let (from, until) = (moment(part.window_ms), moment(until_ms));
        self.add(Finding {
            place: rocks.path().display().to_string(),
            what: format!(
                "shard {}, {from} to {until} (generation {}): {what}",
                part.shard, part.listed.number
            ),
            shard: Some(part.shard.0),
            from_ms: Some(part.window_ms),
            until_ms: Some(until_ms),
            lost: format!("up to {}", part.listed.records),
            advice: REPLACE.to_owned(),
        });
    }

    fn part(&mut self, rocks: &Rocks, part: ShardGeneration) -> Result<(), Error> {
        let mut looked = self.report.looked;
        let found = read(rocks, self.window_ms, part, &mut looked)?;
        self.report.looked = looked;
        compare(found, &part.listed)
    }
}

/// Returns whether a shard's generation is complete and readable.
pub(crate) fn is_whole(
    rocks: &Rocks,
    window_len_ms: i64,
    shard: ShardId,
    (window_ms, listed): (i64, ManifestEntry),
) -> bool {
    let part = ShardGeneration { shard, window_ms, listed };
    let found = read(rocks, window_len_ms, part, &mut Looked::default());
    found.and_then(|found| compare(found, &listed)).is_ok()
}

/// Returns the tenants that have index or data keys in a generation.
fn tenants(rocks: &Rocks, part: ShardGeneration) -> Result<BTreeSet<Tenant>, Error> {
    let prefix = keys::shard(part.listed.generation(part.window_ms), part.shard);
    let mut tenants = BTreeSet::new();
    for family in [keys::INDEX, keys::DATA] {
        let mut cursor = rocks.cursor(family, &prefix, &keys::after(&prefix))?;
        while let Some((key, _)) = cursor.item() {
            let name = keys::parse_tenant(&prefix, key).and_then(|name| Tenant::new(name).ok());
            let tenant =
                name.ok_or_else(|| Error::corrupt(format!("a key of family {family} is malformed")))?;
            cursor.seek(&keys::after(&keys::tenant(
                part.listed.generation(part.window_ms),
                part.shard,
                &tenant,
            )));
            tenants.insert(tenant);
        }
        cursor.status()?;
    }
    Ok(tenants)
}

/// Fails if the record counts of a generation differ from its manifest entry.
fn compare(found: Records, listed: &ManifestEntry) -> Result<(), Error> {
    if found == listed.records {
        return Ok(());
    }
    Err(Error::corrupt(format!("it has {found}, and its manifest entry says {}", listed.records)))
}

/// One tenant's data in a generation that is being checked.
pub(crate) struct StoredTenant<'a> {
    pub(crate) window_ms: i64,
    pub(crate) listed: ManifestEntry,
    pub(crate) window_len_ms: i64,
    rocks: &'a Rocks,
    on: DiskReadContext<'a>,
    shard: ShardId,
    tenant: &'a Tenant,
    cache: &'a ReadCache,
    bytes: &'a AtomicU64,
}

impl<'a> StoredTenant<'a> {
    pub(crate) fn rocks(&self) -> &'a Rocks {
        self.rocks
    }

    pub(crate) fn disk(&self) -> GenerationReader<'a> {
        GenerationReader::new(
            self.on,
            self.cache,
            (self.window_ms, self.listed),
            self.shard,
            self.tenant,
            self.bytes,
        )
    }

    /// Returns the time range of the generation in milliseconds.
    pub(crate) fn range(&self) -> std::ops::Range<i64> {
        let len_ms = self.window_len_ms.saturating_mul(i64::from(self.listed.windows));
        self.window_ms..self.window_ms.saturating_add(len_ms)
    }
}

/// Reads and verifies an entire generation, and returns its record counts.
fn read(
    rocks: &Rocks,
    window_len_ms: i64,
    part: ShardGeneration,
    looked: &mut Looked,
) -> Result<Records, Error> {
    let ShardGeneration { shard, window_ms, listed } = part;
    if window_ms.rem_euclid(window_len_ms.max(1)) != 0 {
        return Err(Error::corrupt("it does not start where a window does"));
    }
    let damages = Damages::quiet();
    let on =
        DiskReadContext { source: rocks, damages: &damages, shards: None, window_len_ms, patience: None };
    let mut records = Records::default();
    for tenant in &tenants(rocks, part)? {
        let (cache, bytes) = (&ReadCache::new(0, 0), &AtomicU64::new(0));
        let of = StoredTenant { window_ms, listed, window_len_ms, rocks, on, shard, tenant, cache, bytes };
        for (signal, stored) in SIGNALS {
            records[signal] += stored.check(&of, looked)?;
        }
    }
    Ok(records)
}

//! The manifest of a backup, which lists its shards and their files. It is JSON with a checksum. It is
//! written last, so a directory without a manifest is not a backup.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tricord_model::{Credentials, TenantOverrides};
use xxhash_rust::xxh3::xxh3_128;

use crate::location::BackupLocation;

/// The manifest's name.
pub(crate) const FILE: &str = "backup.json";
/// What it says of itself.
const KIND: &str = "tricord backup";
/// The layout that this build writes.
const VERSION: u64 = 2;
/// A directory with one backup, whose files lie beside the manifest.
const SINGLE_BACKUP_VERSION: u64 = 1;
/// No manifest is larger: a damaged file must not fill the memory.
const MAX_BYTES: u64 = 1 << 30;
/// Names of a shard's files.
const PREFIX: &str = "shard-";
const SUFFIX: &str = ".part";

/// The contents of one backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The name of the backup's directory. Empty in the legacy layout with one backup per location.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The start time as RFC 3339. The backup contains every write acknowledged before it.
    pub created: String,
    /// The version of the program that made it.
    pub(crate) build: String,
    /// The cluster that was backed up.
    pub cluster_id: String,
    /// How many shards that has.
    pub(crate) shards: u32,
    /// How many copies of each it was created with.
    pub(crate) replicas: u32,
    /// How many of them must be in sync for a write.
    pub(crate) min_insync: u32,
    /// Shards that could not be copied.
    pub missing: Vec<u32>,
    /// The copies, by shard.
    pub(crate) copies: Vec<ShardBackup>,
    /// Limits of single tenants.
    #[serde(default, skip_serializing_if = "TenantOverrides::is_empty")]
    pub(crate) limits: TenantOverrides,
    /// Tokens, of which only hashes are known.
    #[serde(default, skip_serializing_if = "Credentials::is_empty")]
    pub(crate) credentials: Credentials,
    /// Groups of rules that were set over HTTP.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) rules: Vec<StoredRuleGroup>,
}

/// A group of rules, as the metadata group keeps it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRuleGroup {
    pub(crate) tenant: String,
    pub(crate) namespace: String,
    pub(crate) group: String,
    /// In YAML.
    pub(crate) text: String,
}

/// The copy of one shard: what its files hold, one behind the other, is the stream of `docs/internals/format.md`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardBackup {
    pub(crate) shard: u32,
    /// The last entry that is in it, 0 for none, and its epoch.
    pub(crate) seq: u64,
    pub(crate) epoch: u64,
    /// The node that it came from.
    pub(crate) node: u64,
    /// The version of its keys and values.
    pub(crate) store_format: u32,
    /// The length of its windows, in milliseconds.
    pub(crate) window_ms: i64,
    /// Retention classes of which it has data, but the default one.
    pub(crate) retention_classes: Vec<String>,
    pub(crate) files: Vec<PartFile>,
}

/// A file of a copy, which may have been written for an earlier backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PartFile {
    /// Where it lies in the place.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    #[serde(flatten)]
    pub(crate) content: Content,
}

/// How a file has its part of the stream.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Content {
    /// As a zstd frame; the checksum is of what is in it, SHA-256 in hex, as is the length.
    Packed { sha256: String, length: u64 },
    /// As it is; XXH3 with 128 bits, in hex, as `xxh128sum` prints it.
    Plain { xxh3_128: String },
}

/// What the file holds.
#[derive(Serialize, Deserialize)]
struct Envelope {
    kind: String,
    version: u64,
    /// XXH3 with 128 bits of `backup` as compact JSON with sorted keys, in hex.
    checksum: String,
    backup: Value,
}

fn checksum(backup: &Value) -> Result<String> {
    Ok(format!("{:032x}", xxh3_128(&serde_json::to_vec(backup)?)))
}

/// The name of a shard's file.
pub(crate) fn part_name(shard: u32, number: u64) -> String {
    format!("{PREFIX}{shard:05}-{number:05}{SUFFIX}")
}

/// Whether a file may be one of a shard.
pub(crate) fn is_part(name: &str) -> bool {
    let middle = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    middle.is_some_and(|rest| rest.chars().all(|c| c.is_ascii_digit() || c == '-'))
}

/// The name of a backup that begins now: names sort as their backups do, and no two are equal.
pub(crate) fn new_name(begun: jiff::Timestamp) -> String {
    let (second, millisecond) = (begun.strftime("%Y%m%dT%H%M%SZ"), begun.subsec_millisecond());
    format!("{second}-{millisecond:03x}{:03x}", rand::random::<u16>() >> 4)
}

/// Whether a folder may be one of a backup.
pub(crate) fn is_name(name: &str) -> bool {
    let shape = "00000000T000000Z-xxxxxx";
    name.len() == shape.len()
        && name.chars().zip(shape.chars()).all(|(c, wanted)| match wanted {
            '0' => c.is_ascii_digit(),
            'x' => c.is_ascii_hexdigit() && !c.is_ascii_uppercase(),
            _ => c == wanted,
        })
}

impl PartFile {
    /// How much of the stream it has.
    pub(crate) fn length(&self) -> u64 {
        match self.content {
            Content::Packed { length, .. } => length,
            Content::Plain { .. } => self.bytes,
        }
    }
}

impl Manifest {
    /// Its files, each once: data that is there twice is stored once.
    fn distinct(&self) -> impl Iterator<Item = &PartFile> {
        let by_name: BTreeMap<&str, &PartFile> =
            self.files().map(|file| (file.name.as_str(), file)).collect();
        by_name.into_values()
    }

    /// Returns the number of shards in the backup.
    pub fn copied_shards(&self) -> usize {
        self.copies.len()
    }

    /// Returns the total size of its files.
    pub fn bytes(&self) -> u64 {
        self.distinct().map(|file| file.bytes).sum()
    }

    /// Returns the size of the files that are not shared with earlier backups.
    pub fn new_bytes(&self) -> u64 {
        let is_own =
            |file: &&PartFile| file.name.split_once('/').is_none_or(|(folder, _)| folder == self.name);
        self.distinct().filter(is_own).map(|file| file.bytes).sum()
    }

    /// How long all streams are.
    pub(crate) fn length(&self) -> u64 {
        self.files().map(PartFile::length).sum()
    }

    /// Its files.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PartFile> {
        self.copies.iter().flat_map(|copy| &copy.files)
    }

    /// Where the manifest of a backup lies.
    pub(crate) fn file_of(name: &str) -> String {
        if name.is_empty() { FILE.to_owned() } else { format!("{name}/{FILE}") }
    }

    /// Writes it into its folder, which makes that a backup, and beside all folders as that of the newest one.
    pub(crate) async fn write(&self, location: &BackupLocation) -> Result<()> {
        let backup = serde_json::to_value(self)?;
        let envelope =
            Envelope { kind: KIND.to_owned(), version: VERSION, checksum: checksum(&backup)?, backup };
        let mut text = serde_json::to_vec(&envelope)?;
        text.push(b'\n');
        let text = bytes::Bytes::from(text);
        location.write(&Self::file_of(&self.name), text.clone()).await?;
        location.write(FILE, text).await
    }

    /// Reads and checks that of a backup, or with an empty name that which lies beside all; its files are not looked at.
    ///
    /// # Errors
    /// Where it is damaged, of a newer build, or not there.
    pub(crate) async fn read(location: &BackupLocation, name: &str) -> Result<Self> {
        let Some(manifest) = Self::find(location, name).await? else {
            let shown = if name.is_empty() { location.shown().to_owned() } else { location.shown_file(name) };
            bail!("{shown} is not a whole backup: {FILE}, which is written last, is not there")
        };
        Ok(manifest)
    }

    /// Reads and validates the manifest of the backup `name`, or the top-level one if `name` is empty.
    /// Returns `None` if it is missing.
    pub async fn find(location: &BackupLocation, name: &str) -> Result<Option<Self>> {
        let file = Self::file_of(name);
        let shown = location.shown_file(&file);
        let text = location.read_all(&file, MAX_BYTES).await?;
        text.map(|text| Self::decode(&text, &shown)).transpose()
    }

    fn decode(text: &[u8], shown: &str) -> Result<Self> {
        let damaged = || format!("{shown} is damaged: use another backup");
        let envelope: Envelope = serde_json::from_slice(text).with_context(damaged)?;
        ensure!(envelope.kind == KIND, "{shown} is not the manifest of a backup");
        let version = envelope.version;
        if version != VERSION && version != SINGLE_BACKUP_VERSION {
            bail!(
                "{shown} has version {version}, this build knows {SINGLE_BACKUP_VERSION} and {VERSION}: use the build that made it or a \
                 newer one"
            );
        }
        ensure!(checksum(&envelope.backup)? == envelope.checksum, damaged());
        let manifest: Self = serde_json::from_value(envelope.backup).with_context(damaged)?;
        manifest.check(version).with_context(damaged)?;
        Ok(manifest)
    }

    fn check(&self, version: u64) -> Result<()> {
        let copied = self.copies.iter().map(|copy| copy.shard);
        let mut shards: Vec<u32> = copied.chain(self.missing.iter().copied()).collect();
        shards.sort_unstable();
        ensure!(shards.iter().copied().eq(0..self.shards), "it does not name every shard once");
        let is_file = |name: &str| match version {
            SINGLE_BACKUP_VERSION => is_part(name),
            _ => name.split_once('/').is_some_and(|(folder, file)| is_name(folder) && is_part(file)),
        };
        ensure!(self.files().all(|file| is_file(&file.name)), "it names a strange file");
        if version == SINGLE_BACKUP_VERSION {
            let names: BTreeSet<&str> = self.files().map(|file| file.name.as_str()).collect();
            ensure!(names.len() == self.files().count(), "it names a file twice");
        } else {
            ensure!(is_name(&self.name), "it has a strange name");
        }
        Ok(())
    }
}

/// Decodes `backup` as the body of a manifest with a valid checksum, so that fuzzers get past the checksum.
pub fn read_under_checksum(backup: &[u8]) -> Result<()> {
    let backup: Value = serde_json::from_slice(backup)?;
    let envelope = Envelope { kind: KIND.to_owned(), version: VERSION, checksum: checksum(&backup)?, backup };
    Manifest::decode(&serde_json::to_vec(&envelope)?, "it").map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_backups_sort_by_time_and_are_no_paths() {
        let at = |millisecond| new_name(jiff::Timestamp::from_millisecond(millisecond).unwrap());
        assert!(is_name(&at(7)) && at(7).starts_with("19700101T000000Z-007"));
        assert!(
            at(1_000_000_000_998) < at(1_000_000_000_999) && at(1_000_000_000_999) < at(1_000_000_001_000)
        );
        for strange in
            ["", "..", "monday", "20260101T000000Z", "20260101T000000Z-000../", "20260101T000000Z-ABCDEF"]
        {
            assert!(!is_name(strange), "{strange}");
        }
    }

    #[test]
    fn both_kinds_of_files_are_read_as_they_were_written() {
        let plain = r#"{"name":"shard-00000-00000.part","bytes":3,"xxh3_128":"ab"}"#;
        let packed =
            r#"{"name":"20260101T000000Z-000000/shard-00000-00000.part","bytes":3,"sha256":"cd","length":9}"#;
        for (text, length) in [(plain, 3), (packed, 9)] {
            let file: PartFile = serde_json::from_str(text).unwrap();
            assert_eq!(file.length(), length);
            assert_eq!(serde_json::to_string(&file).unwrap(), text);
        }
    }
}

//! The manifest of a backup, which lists its shards and their files. It is JSON with a checksum. It is
//! written last, so a directory without a manifest is not a backup.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tricord_model::{Credentials, TenantOverrides};
use xxhash_rust::xxh3::xxh3_128;

use crate::location::BackupLocation;

/// The file name of a manifest.
pub(crate) const FILE: &str = "backup.json";
/// The value of the `kind` field, which identifies the file as a manifest.
const KIND: &str = "tricord backup";
/// The layout version that this release writes.
const VERSION: u64 = 2;
/// The legacy layout: one backup per location, with its files in the same directory as the manifest.
const SINGLE_BACKUP_VERSION: u64 = 1;
/// Size limit for a manifest, so that a corrupt file cannot exhaust memory.
const MAX_BYTES: u64 = 1 << 30;
/// Prefix and suffix of part file names.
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
    /// The Tricord version that created the backup.
    pub(crate) build: String,
    /// The cluster that was backed up.
    pub cluster_id: String,
    /// The cluster's shard count.
    pub(crate) shards: u32,
    /// The replication factor that the cluster was created with.
    pub(crate) replicas: u32,
    /// The number of in-sync replicas that a write requires.
    pub(crate) min_insync: u32,
    /// Shards that could not be copied.
    pub missing: Vec<u32>,
    /// The shard copies, sorted by shard.
    pub(crate) copies: Vec<ShardBackup>,
    /// Per-tenant limit overrides.
    #[serde(default, skip_serializing_if = "TenantOverrides::is_empty")]
    pub(crate) limits: TenantOverrides,
    /// Tokens. Only the hashes of their secrets are stored.
    #[serde(default, skip_serializing_if = "Credentials::is_empty")]
    pub(crate) credentials: Credentials,
    /// Rule groups that were set through the HTTP API.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) rules: Vec<StoredRuleGroup>,
}

/// A rule group in the form that the metadata group stores.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredRuleGroup {
    pub(crate) tenant: String,
    pub(crate) namespace: String,
    pub(crate) group: String,
    /// The group's definition in YAML.
    pub(crate) text: String,
}

/// The copy of one shard. Concatenating the content of its files gives the stream in
/// `docs/internals/format.md`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardBackup {
    pub(crate) shard: u32,
    /// The sequence number and epoch of the last included WAL entry. `seq` is 0 if there is no entry.
    pub(crate) seq: u64,
    pub(crate) epoch: u64,
    /// The node that the shard was copied from.
    pub(crate) node: u64,
    /// The storage format version of the keys and values.
    pub(crate) store_format: u32,
    /// The window length in milliseconds.
    pub(crate) window_ms: i64,
    /// The retention classes that have data in this shard, excluding the default class.
    pub(crate) retention_classes: Vec<String>,
    pub(crate) files: Vec<PartFile>,
}

/// A file of a shard copy. It may have been written by an earlier backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PartFile {
    /// The path relative to the backup location.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    #[serde(flatten)]
    pub(crate) content: Content,
}

/// The encoding and checksum of a part file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Content {
    /// A zstd frame. `sha256` (in hex) and `length` describe the uncompressed data.
    Packed { sha256: String, length: u64 },
    /// Uncompressed data. The checksum is 128-bit XXH3 in hex, as printed by `xxh128sum`.
    Plain { xxh3_128: String },
}

/// The top-level JSON object of a manifest file.
#[derive(Serialize, Deserialize)]
struct Envelope {
    kind: String,
    version: u64,
    /// The 128-bit XXH3, in hex, of `backup` serialized as compact JSON with sorted keys.
    checksum: String,
    backup: Value,
}

fn checksum(backup: &Value) -> Result<String> {
    Ok(format!("{:032x}", xxh3_128(&serde_json::to_vec(backup)?)))
}

/// Returns the name of a part file.
pub(crate) fn part_name(shard: u32, number: u64) -> String {
    format!("{PREFIX}{shard:05}-{number:05}{SUFFIX}")
}

/// Returns whether `name` has the format of a part file name.
pub(crate) fn is_part(name: &str) -> bool {
    let middle = name.strip_prefix(PREFIX).and_then(|rest| rest.strip_suffix(SUFFIX));
    middle.is_some_and(|rest| rest.chars().all(|c| c.is_ascii_digit() || c == '-'))
}

/// Returns a unique name for a new backup. Names sort by start time.
pub(crate) fn new_name(begun: jiff::Timestamp) -> String {
    let (second, millisecond) = (begun.strftime("%Y%m%dT%H%M%SZ"), begun.subsec_millisecond());
    format!("{second}-{millisecond:03x}{:03x}", rand::random::<u16>() >> 4)
}

/// Returns whether `name` has the format of a backup name.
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
    /// Returns the uncompressed size in bytes.
    pub(crate) fn length(&self) -> u64 {
        match self.content {
            Content::Packed { length, .. } => length,
            Content::Plain { .. } => self.bytes,
        }
    }
}

impl Manifest {
    /// Returns each file once. Identical chunks of a backup refer to the same file.
    fn distinct(&self) -> impl Iterator<Item = &PartFile> {
        let by_name: BTreeMap<&str, &PartFile> =
            self.files().map(|file| (file.name.as_str(), file)).collect();
        by_name.into_values()
    }

    /// Returns the number of shards in the backup.
    pub fn copied_shards(&self) -> usize {
        self.copies.len()
    }

    /// Returns the total size of the backup's files in bytes.
    pub fn bytes(&self) -> u64 {
        self.distinct().map(|file| file.bytes).sum()
    }

    /// Returns the size of the files that are not shared with earlier backups.
    pub fn new_bytes(&self) -> u64 {
        let is_own =
            |file: &&PartFile| file.name.split_once('/').is_none_or(|(folder, _)| folder == self.name);
        self.distinct().filter(is_own).map(|file| file.bytes).sum()
    }

    /// Returns the total uncompressed size of all shard streams in bytes.
    pub(crate) fn length(&self) -> u64 {
        self.files().map(PartFile::length).sum()
    }

    /// Returns the files of all shards, including repeated references.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PartFile> {
        self.copies.iter().flat_map(|copy| &copy.files)
    }

    /// Returns the path of the manifest of the backup `name`, relative to the location.
    pub(crate) fn file_of(name: &str) -> String {
        if name.is_empty() { FILE.to_owned() } else { format!("{name}/{FILE}") }
    }

    /// Writes the manifest to the backup's directory, which commits the backup. Then replaces the top-level
    /// manifest, which describes the newest backup.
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

    /// Like [`Manifest::find`], but requires the manifest to exist. The files that it lists are not verified.
    ///
    /// # Errors
    /// If the manifest is missing, is corrupt or was written by a newer release.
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

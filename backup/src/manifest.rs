//! The manifest of a backup, which lists its shards and their files. It is JSON with a checksum. It is
//! written last, so a directory without a manifest is not a backup.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tricord_model::{RecordedDeletion, TenantOverrides, TokenCredentials};
use tricord_object_storage::StorageLocation;
use tricord_routing::TenantDeletions;
use tricord_wire::proto::datanode as pb;
use xxhash_rust::xxh3::xxh3_128;

use crate::configuration::ConfigurationBackup;

/// The file name of a manifest.
pub(crate) const FILE_NAME: &str = "backup.json";
/// The value of the `kind` field, which identifies the file as a manifest.
const KIND: &str = "tricord backup";
/// The layout version that this release writes.
const VERSION: u64 = 2;
/// The legacy layout: one backup per location, with its files in the same directory as the manifest.
const SINGLE_BACKUP_VERSION: u64 = 1;
/// Size limit for a manifest, so that a corrupt file cannot exhaust memory.
const MAX_MANIFEST_BYTES: u64 = 1 << 30;
/// Prefix and suffix of part file names.
const PART_PREFIX: &str = "shard-";
const PART_SUFFIX: &str = ".part";

/// The contents of one backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupManifest {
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
    pub shards: u32,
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
    /// Write relabeling rules in YAML, by tenant.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) write_rules: BTreeMap<String, String>,
    /// Whether the cluster derived `instance` for services without `service.instance.id`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) derives_instances: bool,
    /// The tenants whose deletion was scheduled, running or finished.
    #[serde(default, skip_serializing_if = "TenantDeletions::is_empty")]
    pub(crate) tenant_deletions: TenantDeletions,
    /// The recent deletes and erasures that preceded the backup. `None` if they are unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) data_deletions: Option<Vec<RecordedDeletion>>,
    /// Whether reading the deletes and erasures failed. Backups of 0.3.0 and earlier omit `data_deletions` without one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_deletions: bool,
    /// Whether reading the configuration store failed, so that collections may be missing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lacks_configuration: bool,
    /// Tokens. Only the hashes of their secrets are stored.
    #[serde(default, skip_serializing_if = "TokenCredentials::is_empty")]
    pub(crate) credentials: TokenCredentials,
    /// The contents of the configuration store.
    #[serde(flatten)]
    pub(crate) configuration: ConfigurationBackup,
}

/// The copy of one shard. Concatenating the uncompressed content of its files gives the snapshot stream
/// described in `docs/internals/format.md`.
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
    /// The cold storage files that the shard refers to but that were unreadable.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing_cold_files: Vec<String>,
}

/// A file of a shard copy. It may have been written by an earlier backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct PartFile {
    /// The path relative to the backup location.
    pub(crate) name: String,
    pub(crate) bytes: u64,
    /// The name of the cold storage file that this file holds, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cold_file: Option<String>,
    #[serde(flatten)]
    pub(crate) content: PartEncoding,
}

/// The encoding and checksum of a part file.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum PartEncoding {
    /// A zstd frame. `sha256` (in hex) and `length` describe the uncompressed data.
    Compressed { sha256: String, length: u64 },
    /// Uncompressed data. The checksum is 128-bit XXH3 in hex, as printed by `xxh128sum`.
    Uncompressed { xxh3_128: String },
}

/// The top-level JSON object of a manifest file.
#[derive(Serialize, Deserialize)]
struct ManifestEnvelope {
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
    format!("{}{number:05}{PART_SUFFIX}", part_prefix(shard))
}

/// Returns the start of the names of a shard's part files.
pub(crate) fn part_prefix(shard: u32) -> String {
    format!("{PART_PREFIX}{shard:05}-")
}

/// Returns whether `name` has the format of a part file name.
pub(crate) fn is_part_name(name: &str) -> bool {
    let middle = name.strip_prefix(PART_PREFIX).and_then(|rest| rest.strip_suffix(PART_SUFFIX));
    middle.is_some_and(|rest| rest.chars().all(|c| c.is_ascii_digit() || c == '-'))
}

/// Returns a unique name for a new backup. Names sort by start time.
pub(crate) fn new_backup_name(start_time: jiff::Timestamp) -> String {
    let (second, millisecond) = (start_time.strftime("%Y%m%dT%H%M%SZ"), start_time.subsec_millisecond());
    format!("{second}-{millisecond:03x}{:03x}", rand::random::<u16>() >> 4)
}

/// Returns whether `name` has the format of a backup name.
pub(crate) fn is_backup_name(name: &str) -> bool {
    let pattern = "00000000T000000Z-xxxxxx";
    name.len() == pattern.len()
        && name.chars().zip(pattern.chars()).all(|(c, expected)| match expected {
            '0' => c.is_ascii_digit(),
            'x' => c.is_ascii_hexdigit() && !c.is_ascii_uppercase(),
            _ => c == expected,
        })
}

impl ShardBackup {
    /// Returns the header of the copy's snapshot stream, without a recipient.
    pub(crate) fn snapshot_header(&self) -> pb::SnapshotHeader {
        pb::SnapshotHeader {
            shard: self.shard,
            last_seq: self.seq,
            last_epoch: self.epoch,
            format: self.store_format,
            window_ms: self.window_ms,
            classes: self.retention_classes.clone(),
            ..Default::default()
        }
    }
}

impl PartFile {
    /// Returns the uncompressed size in bytes.
    pub(crate) fn uncompressed_bytes(&self) -> u64 {
        match self.content {
            PartEncoding::Compressed { length, .. } => length,
            PartEncoding::Uncompressed { .. } => self.bytes,
        }
    }
}

impl BackupManifest {
    /// Returns each file once. Identical chunks of a backup refer to the same file.
    fn distinct_files(&self) -> impl Iterator<Item = &PartFile> {
        let by_name: BTreeMap<&str, &PartFile> =
            self.files().map(|file| (file.name.as_str(), file)).collect();
        by_name.into_values()
    }

    /// Returns the number of shards in the backup.
    pub fn copied_shards(&self) -> usize {
        self.copies.len()
    }

    /// Returns the number of cold storage files that could not be copied.
    pub fn missing_cold_files(&self) -> usize {
        self.copies.iter().map(|copy| copy.missing_cold_files.len()).sum()
    }

    /// Describes what the backup could not read, other than shards and cold storage files.
    pub fn omission(&self) -> Option<&'static str> {
        match (self.lacks_deletions, self.lacks_configuration) {
            (true, true) => Some("the deletion log and configuration records"),
            (true, false) => Some("the deletion log"),
            (false, true) => Some("configuration records"),
            (false, false) => None,
        }
    }

    /// Returns the total size of the backup's files in bytes.
    pub fn bytes(&self) -> u64 {
        self.distinct_files().map(|file| file.bytes).sum()
    }

    /// Returns the size of the files that are not shared with earlier backups.
    pub fn new_bytes(&self) -> u64 {
        let is_new =
            |file: &&PartFile| file.name.split_once('/').is_none_or(|(directory, _)| directory == self.name);
        self.distinct_files().filter(is_new).map(|file| file.bytes).sum()
    }

    /// Returns the total uncompressed size of all shard streams in bytes.
    pub(crate) fn uncompressed_bytes(&self) -> u64 {
        self.files().map(PartFile::uncompressed_bytes).sum()
    }

    /// Returns the files of all shards, including repeated references.
    pub(crate) fn files(&self) -> impl Iterator<Item = &PartFile> {
        self.copies.iter().flat_map(|copy| &copy.files)
    }

    /// Returns the path of the manifest of the backup `name`, relative to the location.
    pub(crate) fn path_for(name: &str) -> String {
        if name.is_empty() { FILE_NAME.to_owned() } else { format!("{name}/{FILE_NAME}") }
    }

    /// Writes the manifest to the backup's directory, which commits the backup. Then replaces the top-level
    /// manifest, which describes the newest backup.
    pub(crate) async fn write(&self, location: &StorageLocation) -> Result<()> {
        let backup = serde_json::to_value(self)?;
        let envelope = ManifestEnvelope {
            kind: KIND.to_owned(),
            version: VERSION,
            checksum: checksum(&backup)?,
            backup,
        };
        let mut text = serde_json::to_vec(&envelope)?;
        text.push(b'\n');
        let text = bytes::Bytes::from(text);
        location.write(&Self::path_for(&self.name), text.clone()).await?;
        location.write(FILE_NAME, text).await
    }

    /// Like [`BackupManifest::find`], but requires the manifest to exist. The files that it lists are not
    /// verified.
    ///
    /// # Errors
    /// If the manifest is missing, is corrupt or was written by a newer release.
    pub(crate) async fn read(location: &StorageLocation, name: &str) -> Result<Self> {
        let Some(manifest) = Self::find(location, name).await? else {
            let display_name = if name.is_empty() {
                location.display_name().to_owned()
            } else {
                location.display_file(name)
            };
            bail!("{display_name} is not a complete backup: {FILE_NAME}, which is written last, is missing")
        };
        Ok(manifest)
    }

    /// Reads and validates the manifest of the backup `name`, or the top-level one if `name` is empty.
    /// Returns `None` if it is missing.
    pub async fn find(location: &StorageLocation, name: &str) -> Result<Option<Self>> {
        let file = Self::path_for(name);
        let display_name = location.display_file(&file);
        let text = location.read_all(&file, MAX_MANIFEST_BYTES).await?;
        text.map(|text| Self::decode(&text, &display_name)).transpose()
    }

    fn decode(text: &[u8], display_name: &str) -> Result<Self> {
        let corrupt_message = || format!("{display_name} is corrupt; use another backup");
        let envelope: ManifestEnvelope = serde_json::from_slice(text).with_context(corrupt_message)?;
        ensure!(envelope.kind == KIND, "{display_name} is not a backup manifest");
        let version = envelope.version;
        if version != VERSION && version != SINGLE_BACKUP_VERSION {
            bail!(
                "{display_name} has version {version}, but this release supports only versions \
                 {SINGLE_BACKUP_VERSION} and {VERSION}; use the release that created the backup or a \
                 newer one"
            );
        }
        ensure!(checksum(&envelope.backup)? == envelope.checksum, corrupt_message());
        let manifest: Self = serde_json::from_value(envelope.backup).with_context(corrupt_message)?;
        manifest.validate(version).with_context(corrupt_message)?;
        Ok(manifest)
    }

    fn validate(&self, version: u64) -> Result<()> {
        let copied = self.copies.iter().map(|copy| copy.shard);
        let mut shards: Vec<u32> = copied.chain(self.missing.iter().copied()).collect();
        shards.sort_unstable();
        ensure!(
            shards.iter().copied().eq(0..self.shards),
            "the manifest does not list every shard exactly once"
        );
        let is_valid_path = |name: &str| match version {
            SINGLE_BACKUP_VERSION => is_part_name(name),
            _ => name
                .split_once('/')
                .is_some_and(|(directory, file)| is_backup_name(directory) && is_part_name(file)),
        };
        ensure!(
            self.files().all(|file| is_valid_path(&file.name)),
            "the manifest lists an invalid file name"
        );
        if version == SINGLE_BACKUP_VERSION {
            let names: BTreeSet<&str> = self.files().map(|file| file.name.as_str()).collect();
            ensure!(names.len() == self.files().count(), "the manifest lists a file twice");
        } else {
            ensure!(is_backup_name(&self.name), "the manifest has an invalid backup name");
        }
        Ok(())
    }
}

/// Decodes `backup` as the body of a manifest with a valid checksum, so that fuzzers get past the checksum.
pub fn decode_manifest_body(backup: &[u8]) -> Result<()> {
    let backup: Value = serde_json::from_slice(backup)?;
    let envelope =
        ManifestEnvelope { kind: KIND.to_owned(), version: VERSION, checksum: checksum(&backup)?, backup };
    BackupManifest::decode(&serde_json::to_vec(&envelope)?, "the manifest").map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_names_sort_by_time_and_reject_paths() {
        let name_at = |millisecond| new_backup_name(jiff::Timestamp::from_millisecond(millisecond).unwrap());
        assert!(is_backup_name(&name_at(7)) && name_at(7).starts_with("19700101T000000Z-007"));
        assert!(
            name_at(1_000_000_000_998) < name_at(1_000_000_000_999)
                && name_at(1_000_000_000_999) < name_at(1_000_000_001_000)
        );
        for invalid in
            ["", "..", "monday", "20260101T000000Z", "20260101T000000Z-000../", "20260101T000000Z-ABCDEF"]
        {
            assert!(!is_backup_name(invalid), "{invalid}");
        }
    }

    #[test]
    fn both_part_encodings_round_trip() {
        let plain = r#"{"name":"shard-00000-00000.part","bytes":3,"xxh3_128":"ab"}"#;
        let compressed =
            r#"{"name":"20260101T000000Z-000000/shard-00000-00000.part","bytes":3,"sha256":"cd","length":9}"#;
        for (text, length) in [(plain, 3), (compressed, 9)] {
            let file: PartFile = serde_json::from_str(text).unwrap();
            assert_eq!(file.uncompressed_bytes(), length);
            assert_eq!(serde_json::to_string(&file).unwrap(), text);
        }
    }
}

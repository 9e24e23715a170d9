//! Verifies the manifests and files of backups.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::Result;
use futures::StreamExt;
use tricord_object_storage::{StorageLocation, is_url};

use crate::manifest::{self, BackupManifest, PartFile};
use crate::parts::{self, MAX_CONCURRENT_TRANSFERS};
use crate::progress::{OperationPhase, ProgressCounters, ProgressReporter};
use crate::repository;

/// The result of [`check_backups`].
#[derive(Debug)]
pub struct CheckSummary {
    /// The number of backups.
    pub backups: usize,
    /// The number of shards in the newest readable backup.
    pub shards: usize,
    /// The start time of the newest readable backup, as RFC 3339.
    pub created: String,
    /// The number of distinct files.
    pub files: usize,
    /// The total size of the files.
    pub bytes: u64,
    /// Empty if every backup can be restored completely.
    pub findings: Vec<BackupFinding>,
}

/// A corrupt or missing part of a backup.
#[derive(Debug)]
pub struct BackupFinding {
    /// The path or URL of the affected file.
    pub file: String,
    /// Description of the problem.
    pub problem: String,
    /// The shard, if the finding is that the backup omits it.
    pub shard: Option<u32>,
    /// The data that cannot be restored.
    pub lost: String,
    /// The recommended action.
    pub advice: String,
}

/// Returns whether `target` is a URL, or a directory with backups, including unfinished ones.
pub async fn is_backup(target: &Path) -> bool {
    if is_url(target) {
        return true;
    }
    let is_backup_entry = |name: &String| {
        name == manifest::FILE_NAME || manifest::is_part_name(name) || manifest::is_backup_name(name)
    };
    match StorageLocation::open(target, []) {
        Ok(location) => location.list_names().await.is_ok_and(|names| names.iter().any(is_backup_entry)),
        Err(_) => false,
    }
}

/// The results of a check so far.
struct CheckState {
    location: StorageLocation,
    findings: Vec<BackupFinding>,
    /// The size of each file that was read.
    file_sizes: HashMap<String, u64>,
    /// The error of each corrupt file, and the backups and shards that need the file.
    corrupt_files: BTreeMap<String, (String, Vec<(String, u32)>)>,
}

/// Verifies `target`, which is either one backup or a location with several. Files that several backups share
/// are read once.
///
/// # Errors
/// If there is no finished backup, or the manifest of the only backup is unusable.
pub async fn check_backups(target: &StorageLocation, reporter: ProgressReporter) -> Result<CheckSummary> {
    repository::with_files_pinned(target, check_pinned(target, reporter)).await
}

async fn check_pinned(target: &StorageLocation, reporter: ProgressReporter) -> Result<CheckSummary> {
    let (location, names) = repository::resolve_backups(target).await?;
    let mut state = CheckState {
        location,
        findings: Vec::new(),
        file_sizes: HashMap::new(),
        corrupt_files: BTreeMap::new(),
    };
    let mut newest = None;
    for name in names.iter().rev() {
        let manifest = match names.len() {
            1 => BackupManifest::read(&state.location, name).await,
            _ => match BackupManifest::find(&state.location, name).await.transpose() {
                Some(manifest) => manifest,
                // A concurrent backup with `--keep` has deleted this backup.
                None => continue,
            },
        };
        match manifest {
            Ok(manifest) => {
                state.verify_backup(&manifest, reporter).await;
                newest.get_or_insert((manifest.copies.len(), manifest.created));
            }
            Err(error) if names.len() == 1 => return Err(error),
            Err(error) => state.findings.push(BackupFinding {
                file: state.location.display_file(&BackupManifest::path_for(name)),
                problem: format!("{error:#}"),
                shard: None,
                lost: format!("backup {name} cannot be restored"),
                advice: "replace this file with an intact copy; or, if the cluster still runs, create another backup, \
                     which records its deletions, and only then delete this file. Deleting it without a later backup \
                     lets a restore silently bring back deleted data, tenants and revoked credentials. While the \
                     file is unreadable, --keep deletes nothing in this location"
                    .to_owned(),
            }),
        }
    }
    let (shards, created) = newest.unwrap_or_default();
    let (files, bytes) = (state.file_sizes.len(), state.file_sizes.values().sum());
    Ok(CheckSummary { backups: names.len(), shards, created, files, bytes, findings: state.into_findings() })
}

impl CheckState {
    async fn verify_backup(&mut self, manifest: &BackupManifest, reporter: ProgressReporter) {
        let missing_shards: Vec<BackupFinding> =
            manifest.missing.iter().map(|shard| self.missing_shard_finding(manifest, *shard)).collect();
        self.findings.extend(missing_shards);
        for name in manifest.copies.iter().flat_map(|copy| &copy.missing_cold_files) {
            self.findings.push(BackupFinding {
                file: self.location.display_file(&BackupManifest::path_for(&manifest.name)),
                problem: format!("cold storage file {name} is not in this backup: it was unreadable"),
                shard: None,
                lost: "the data in that file cannot be restored from this backup".to_owned(),
                advice: "recover the file and create another backup; `cluster restore --partial` restores \
                     the other data of this backup"
                    .to_owned(),
            });
        }
        self.findings.extend(manifest.omission().map(|omission| BackupFinding {
            file: self.location.display_file(&BackupManifest::path_for(&manifest.name)),
            problem: format!("this backup could not read {omission}"),
            shard: None,
            lost: format!("a restore cannot use {omission} of that time"),
            advice: "create another backup".to_owned(),
        }));

        let progress = ProgressCounters::default();
        let total_bytes =
            manifest.files().filter(|file| self.is_unverified(file)).map(PartFile::uncompressed_bytes).sum();
        let verify_shards = async {
            for copy in &manifest.copies {
                let unverified: Vec<&PartFile> =
                    copy.files.iter().filter(|file| self.is_unverified(file)).collect();
                let location = &self.location;
                let verifications = unverified
                    .into_iter()
                    .map(async |file| (file, parts::verify_part(location, file, &progress).await));
                let results: Vec<_> = futures::stream::iter(verifications)
                    .buffer_unordered(MAX_CONCURRENT_TRANSFERS)
                    .collect()
                    .await;
                for (file, result) in results {
                    self.file_sizes.insert(file.name.clone(), file.bytes);
                    if let Err(error) = result {
                        self.corrupt_files.insert(file.name.clone(), (format!("{error:#}"), Vec::new()));
                    }
                }
                for file in &copy.files {
                    if let Some((_, needed_by)) = self.corrupt_files.get_mut(&file.name) {
                        needed_by.push((manifest.name.clone(), copy.shard));
                    }
                }
                progress.add_shard();
            }
        };
        reporter
            .track(OperationPhase::Check, &progress, manifest.copies.len(), Some(total_bytes), verify_shards)
            .await;
    }

    fn is_unverified(&self, file: &PartFile) -> bool {
        !self.file_sizes.contains_key(&file.name)
    }

    fn missing_shard_finding(&self, manifest: &BackupManifest, shard: u32) -> BackupFinding {
        BackupFinding {
            file: self.location.display_file(&BackupManifest::path_for(&manifest.name)),
            problem: format!("shard {shard} is not in this backup: it was skipped because of --partial"),
            shard: Some(shard),
            lost: format!("shard {shard} cannot be restored from this backup"),
            advice: "create another backup when the shard's replicas are available; `cluster restore \
                 --partial` restores the other shards of this backup"
                .to_owned(),
        }
    }

    /// Returns the findings so far, plus one finding per corrupt file.
    fn into_findings(self) -> Vec<BackupFinding> {
        let Self { location, mut findings, corrupt_files, .. } = self;
        findings.extend(corrupt_files.into_iter().map(|(file, (problem, needed_by))| {
            let shard = needed_by.first().map(|(_, shard)| *shard).unwrap_or_default();
            let (lost, advice) = match needed_by.as_slice() {
                // Backups were checked from newest to oldest.
                [(newest, _), .., (oldest, _)] if newest != oldest => (
                    format!("shard {shard} cannot be restored from backups {oldest} to {newest}"),
                    "delete this file so that the next backup rewrites its data, and restore from \
                     another backup",
                ),
                [(name, _), ..] if !name.is_empty() => (
                    format!("shard {shard} cannot be restored from backup {name}"),
                    "delete this file so that the next backup rewrites its data, and restore from \
                     another backup",
                ),
                _ => (
                    format!("shard {shard} cannot be restored from this backup"),
                    "use another backup, or replace this file with an intact copy",
                ),
            };
            BackupFinding {
                file: location.display_file(&file),
                problem,
                shard: None,
                lost,
                advice: advice.to_owned(),
            }
        }));
        findings
    }
}

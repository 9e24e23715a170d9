//! Verifies the manifests and files of backups.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::Result;
use futures::StreamExt;

use crate::location::{self, BackupLocation};
use crate::manifest::{self, Manifest, PartFile};
use crate::parts::{self, MAX_CONCURRENT_TRANSFERS};
use crate::progress::{Phase, Progress, Reporter};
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
pub async fn is_backup(named: &Path) -> bool {
    if location::is_url(named) {
        return true;
    }
    let of_backup =
        |name: &String| name == manifest::FILE || manifest::is_part(name) || manifest::is_name(name);
    match BackupLocation::open(named, []) {
        Ok(location) => location.names().await.is_ok_and(|names| names.iter().any(of_backup)),
        Err(_) => false,
    }
}

/// The results of a check so far.
struct CheckState {
    location: BackupLocation,
    findings: Vec<BackupFinding>,
    /// The size of each file that was read.
    read: HashMap<String, u64>,
    /// The error of each corrupt file, and the backups and shards that need the file.
    damaged: BTreeMap<String, (String, Vec<(String, u32)>)>,
}

/// Verifies `target`, which is either one backup or a location with several. Files that several backups share
/// are read once.
///
/// # Errors
/// If there is no finished backup, or the manifest of the only backup is unusable.
pub async fn check_backups(named: &BackupLocation, reporter: Reporter) -> Result<CheckSummary> {
    repository::with_files_pinned(named, check_pinned(named, reporter)).await
}

async fn check_pinned(named: &BackupLocation, reporter: Reporter) -> Result<CheckSummary> {
    let (location, names) = repository::named_by(named).await?;
    let mut state =
        CheckState { location, findings: Vec::new(), read: HashMap::new(), damaged: BTreeMap::new() };
    let mut newest = None;
    for name in names.iter().rev() {
        let manifest = match names.len() {
            1 => Manifest::read(&state.location, name).await,
            _ => match Manifest::find(&state.location, name).await.transpose() {
                Some(manifest) => manifest,
                // A concurrent backup with `--keep` has deleted this backup.
                None => continue,
            },
        };
        match manifest {
            Ok(manifest) => {
                state.read(&manifest, reporter).await;
                newest.get_or_insert((manifest.copies.len(), manifest.created));
            }
            Err(error) if names.len() == 1 => return Err(error),
            Err(error) => state.findings.push(BackupFinding {
                file: state.location.shown_file(&Manifest::file_of(name)),
                problem: format!("{error:#}"),
                shard: None,
                lost: format!("backup {name} cannot be restored"),
                advice: "use another backup and remove this file, or get a copy of it from elsewhere: until then --keep removes \
                         nothing here"
                    .to_owned(),
            }),
        }
    }
    let (shards, created) = newest.unwrap_or_default();
    let (files, bytes) = (state.read.len(), state.read.values().sum());
    Ok(CheckSummary { backups: names.len(), shards, created, files, bytes, findings: state.findings() })
}

impl CheckState {
    async fn read(&mut self, manifest: &Manifest, reporter: Reporter) {
        let omitted: Vec<BackupFinding> =
            manifest.missing.iter().map(|shard| self.omitted(manifest, *shard)).collect();
        self.findings.extend(omitted);
        let progress = Progress::default();
        let length = manifest.files().filter(|file| self.is_new(file)).map(PartFile::length).sum();
        let reading = async {
            for copy in &manifest.copies {
                let new: Vec<&PartFile> = copy.files.iter().filter(|file| self.is_new(file)).collect();
                let location = &self.location;
                let reading =
                    new.into_iter().map(async |file| (file, parts::verify(location, file, &progress).await));
                let read: Vec<_> =
                    futures::stream::iter(reading).buffer_unordered(MAX_CONCURRENT_TRANSFERS).collect().await;
                for (file, read) in read {
                    self.read.insert(file.name.clone(), file.bytes);
                    if let Err(error) = read {
                        self.damaged.insert(file.name.clone(), (format!("{error:#}"), Vec::new()));
                    }
                }
                for file in &copy.files {
                    if let Some((_, needed)) = self.damaged.get_mut(&file.name) {
                        needed.push((manifest.name.clone(), copy.shard));
                    }
                }
                progress.add_shard();
            }
        };
        reporter.track(Phase::Check, &progress, manifest.copies.len(), Some(length), reading).await;
    }

    fn is_new(&self, file: &PartFile) -> bool {
        !self.read.contains_key(&file.name)
    }

    fn omitted(&self, manifest: &Manifest, shard: u32) -> BackupFinding {
        BackupFinding {
            file: self.location.shown_file(&Manifest::file_of(&manifest.name)),
            problem: format!("shard {shard} is not in this backup: it was left out, as --partial allows"),
            shard: Some(shard),
            lost: format!("shard {shard} cannot be restored from here"),
            advice:
                "make another backup once its replicas answer; `cluster restore --partial` restores the rest of this one"
                    .to_owned(),
        }
    }

    /// Returns the findings so far, plus one finding per corrupt file.
    fn findings(self) -> Vec<BackupFinding> {
        let Self { location, mut findings, damaged, .. } = self;
        findings.extend(damaged.into_iter().map(|(file, (problem, needed))| {
            let shard = needed.first().map(|(_, shard)| *shard).unwrap_or_default();
            let (lost, advice) = match needed.as_slice() {
                // Backups were checked from newest to oldest.
                [(newest, _), .., (oldest, _)] if newest != oldest => (
                    format!("shard {shard} cannot be restored from the backups {oldest} to {newest}"),
                    "remove this file, so that the next backup writes its data anew, and restore from another backup",
                ),
                [(name, _), ..] if !name.is_empty() => (
                    format!("shard {shard} cannot be restored from backup {name}"),
                    "remove this file, so that the next backup writes its data anew, and restore from another backup",
                ),
                _ => (
                    format!("shard {shard} cannot be restored from here"),
                    "use another backup, or a copy of this file from elsewhere",
                ),
            };
            BackupFinding { file: location.shown_file(&file), problem, shard: None, lost, advice: advice.to_owned() }
        }));
        findings
    }
}

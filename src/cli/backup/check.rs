//! `tricord check` on backups.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::Result;
use futures::StreamExt;
use tricord_querier::{CheckReport, Finding};

use super::manifest::{self, Manifest, PartFile};
use super::place::{self, Place};
use super::progress::Progress;
use super::{AT_ONCE, folders, parts};
use crate::cli::table;

/// Whether an argument names backups, whole or not.
pub(crate) async fn is_backup(named: &Path) -> bool {
    if place::is_url(named) {
        return true;
    }
    let of_backup =
        |name: &String| name == manifest::FILE || manifest::is_part(name) || manifest::is_name(name);
    match Place::open(named) {
        Ok(place) => place.names().await.is_ok_and(|names| names.iter().any(of_backup)),
        Err(_) => false,
    }
}

/// What was found so far.
struct Look {
    place: Place,
    findings: Vec<Finding>,
    /// The size of each file that was read.
    read: HashMap<String, u64>,
    /// Damaged files: what is wrong, and which shards of which backups need them.
    damaged: BTreeMap<String, (String, Vec<(String, u32)>)>,
}

/// Reads whole backups, and answers what is damaged, and what there was to look at, as text. Files that several backups
/// have are read once.
///
/// # Errors
/// Where there is no whole one, or the manifest of the only one cannot be used.
pub(crate) async fn look(named: &Path) -> Result<(CheckReport, String)> {
    folders::holding(named, look_held(named)).await
}

async fn look_held(named: &Path) -> Result<(CheckReport, String)> {
    let (place, names) = folders::named_by(named).await?;
    let mut look = Look { place, findings: Vec::new(), read: HashMap::new(), damaged: BTreeMap::new() };
    let mut newest = None;
    for name in names.iter().rev() {
        let manifest = match names.len() {
            1 => Manifest::read(&look.place, name).await,
            _ => match Manifest::find(&look.place, name).await.transpose() {
                Some(manifest) => manifest,
                // It was removed just now, as --keep says.
                None => continue,
            },
        };
        match manifest {
            Ok(manifest) => {
                look.read(&manifest).await;
                newest.get_or_insert((manifest.copies.len(), manifest.created));
            }
            Err(error) if names.len() == 1 => return Err(error),
            Err(error) => look.findings.push(Finding {
                place: look.place.shown_file(&Manifest::file_of(name)),
                what: format!("{error:#}"),
                lost: format!("backup {name} cannot be restored"),
                advice: "use another backup and remove this file, or get a copy of it from elsewhere: until then --keep removes \
                         nothing here"
                    .to_owned(),
                ..Finding::default()
            }),
        }
    }
    let (shards, created) = newest.unwrap_or_default();
    let (files, bytes) = (look.read.len(), table::bytes(look.read.values().sum()));
    let looked = match names.len() {
        1 => format!("a backup of {shards} shards from {created}, with {files} files and {bytes}"),
        count => format!(
            "{count} backups, the newest of {shards} shards from {created}, with {files} files and {bytes} together"
        ),
    };
    Ok((CheckReport { findings: look.findings(), ..CheckReport::default() }, looked))
}

impl Look {
    async fn read(&mut self, manifest: &Manifest) {
        let left_out: Vec<Finding> =
            manifest.missing.iter().map(|shard| self.left_out(manifest, *shard)).collect();
        self.findings.extend(left_out);
        let progress = Progress::default();
        let length = manifest.files().filter(|file| self.is_new(file)).map(PartFile::length).sum();
        let reading = async {
            for copy in &manifest.copies {
                let new: Vec<&PartFile> = copy.files.iter().filter(|file| self.is_new(file)).collect();
                let place = &self.place;
                let reading =
                    new.into_iter().map(async |file| (file, parts::verify(place, file, &progress).await));
                let read: Vec<_> = futures::stream::iter(reading).buffer_unordered(AT_ONCE).collect().await;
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
        progress.tell("looked at", manifest.copies.len(), Some(length), reading).await;
    }

    fn is_new(&self, file: &PartFile) -> bool {
        !self.read.contains_key(&file.name)
    }

    fn left_out(&self, manifest: &Manifest, shard: u32) -> Finding {
        Finding {
            place: self.place.shown_file(&Manifest::file_of(&manifest.name)),
            what: format!("shard {shard} is not in this backup: it was left out, as --partial allows"),
            shard: Some(shard),
            lost: format!("shard {shard} cannot be restored from here"),
            advice:
                "make another backup once its replicas answer; `cluster restore --partial` restores the rest of this one"
                    .to_owned(),
            ..Finding::default()
        }
    }

    /// All findings, with one for each damaged file.
    fn findings(self) -> Vec<Finding> {
        let Self { place, mut findings, damaged, .. } = self;
        findings.extend(damaged.into_iter().map(|(file, (what, needed))| {
            let shard = needed.first().map(|(_, shard)| *shard).unwrap_or_default();
            let (lost, advice) = match needed.as_slice() {
                // The newest comes first.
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
            Finding { place: place.shown_file(&file), what, lost, advice: advice.to_owned(), ..Finding::default() }
        }));
        findings
    }
}

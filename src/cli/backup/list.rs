//! `tricord cluster backups`: lists the backups in a location.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tricord_backup::{BackupManifest, StoredFiles, list_backups};
use tricord_cli::table;

use super::open_location;
use crate::cli::flags::rpc_flags;

const HELP: &str = "\
Each backup can be restored independently: pass LOCATION/NAME to `tricord cluster restore --from`, or LOCATION for the \
newest backup. The NEW column is the size of the files that the backup added; it shares its other files with earlier backups.

Examples:
  tricord cluster backups --in /backup
  tricord cluster backups --in s3://bucket/tricord";

/// Lists the backups in a directory or in object storage
#[derive(Debug, Args)]
#[command(after_help = HELP, args = rpc_flags(&[]))]
pub(crate) struct ListArguments {
    /// Backup location, as passed to `tricord cluster backup --into`
    #[arg(long = "in", value_name = "LOCATION")]
    location: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// One backup in the output.
#[derive(Serialize)]
struct BackupRow {
    name: String,
    state: String,
    created: Option<String>,
    cluster_id: Option<String>,
    shards: Option<usize>,
    missing: Vec<u32>,
    bytes: Option<u64>,
    new_bytes: Option<u64>,
}

impl BackupRow {
    fn new(name: &str, state: String, manifest: Option<BackupManifest>) -> Self {
        let manifest_ref = manifest.as_ref();
        Self {
            name: name.to_owned(),
            state,
            shards: manifest_ref.map(BackupManifest::copied_shards),
            bytes: manifest_ref.map(BackupManifest::bytes),
            new_bytes: manifest_ref.map(BackupManifest::new_bytes),
            created: manifest_ref.map(|manifest| manifest.created.clone()),
            cluster_id: manifest_ref.map(|manifest| manifest.cluster_id.clone()),
            missing: manifest.map(|manifest| manifest.missing).unwrap_or_default(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let bytes = |count: Option<u64>| count.map(table::format_bytes).unwrap_or_default();
        vec![
            self.name.clone(),
            self.cluster_id.clone().unwrap_or_default(),
            self.shards.map(|shards| shards.to_string()).unwrap_or_default(),
            bytes(self.bytes),
            bytes(self.new_bytes),
            self.state.clone(),
        ]
    }
}

/// Runs the command.
pub(crate) async fn run(arguments: &ListArguments) -> Result<()> {
    let location = open_location(&arguments.location)?;
    let backups = list_backups(&location).await?;
    let stored = StoredFiles::new(&backups);

    let mut rows = Vec::new();
    for backup in backups {
        let found = BackupManifest::find(&location, &backup.name).await;
        let (state, manifest) = match found.map(|manifest| manifest.filter(|_| backup.has_manifest())) {
            Ok(Some(manifest)) => (describe_state(&manifest, &stored), Some(manifest)),
            Ok(None) if backup.is_in_progress() => {
                // The directory has a marker, which a running backup, check or restore writes. This text is
                // part of the JSON output and must not change.
                ("being written, or marks that backups are read".to_owned(), None)
            }
            // The backup was deleted or interrupted. Its directory may still hold files that other backups
            // use.
            Ok(None) => continue,
            Err(error) => (format!("{error:#}"), None),
        };
        rows.push(BackupRow::new(&backup.name, state, manifest));
    }
    // The legacy layout has a single backup at the top level of the location.
    if rows.is_empty()
        && let Some(manifest) = BackupManifest::find(&location, "").await?
    {
        let stored = StoredFiles::list(&location).await?;
        rows.push(BackupRow::new(".", describe_state(&manifest, &stored), Some(manifest)));
    }
    table::print(&match rows.as_slice() {
        _ if arguments.json => format!("{}\n", serde_json::to_string_pretty(&rows)?),
        [] => format!("no backups found in {}\n", location.display_name()),
        rows => {
            let cells: Vec<_> = rows.iter().map(BackupRow::cells).collect();
            table::render(&["NAME", "CLUSTER", "SHARDS", "SIZE", "NEW", "STATE"], &cells)
        }
    })
}

/// Returns the value of the `state` field. The values are part of the JSON output and must not change.
fn describe_state(manifest: &BackupManifest, stored: &StoredFiles) -> String {
    let missing_files = stored.find_missing(manifest);
    if let Some(first) = missing_files.first() {
        return format!(
            "lacks {}, including {first}",
            table::format_count(missing_files.len() as u64, "file")
        );
    }

    let cold_files = manifest.missing_cold_files() as u64;
    match manifest.missing.len() as u64 {
        0 if cold_files > 0 => format!("lacks {}", table::format_count(cold_files, "cold file")),
        0 => manifest.omission().map_or_else(|| "whole".to_owned(), |omission| format!("lacks {omission}")),
        missing => format!("lacks {}", table::format_count(missing, "shard")),
    }
}

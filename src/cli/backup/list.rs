//! `tricord cluster backups`: lists the backups in a location.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use serde::Serialize;
use tricord_backup::{Manifest, list_backups};

use super::open_location;
use crate::cli::table;

const HELP: &str = "\
Each backup can be restored alone: give PLACE/NAME to `tricord cluster restore --from`, or PLACE for the newest one. NEW is what \
was written for a backup; the rest of it was there.

Examples:
  tricord cluster backups --in /backup
  tricord cluster backups --in s3://bucket/tricord";

/// Lists the backups in a directory or in object storage
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ListArguments {
    /// Backup location, as passed to `tricord cluster backup --into`
    #[arg(long = "in", value_name = "PLACE")]
    place: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// One backup in the output.
#[derive(Serialize)]
struct Row {
    name: String,
    state: String,
    created: Option<String>,
    cluster_id: Option<String>,
    shards: Option<usize>,
    missing: Vec<u32>,
    bytes: Option<u64>,
    new_bytes: Option<u64>,
}

impl Row {
    fn new(name: &str, state: String, manifest: Option<Manifest>) -> Self {
        let of = manifest.as_ref();
        Self {
            name: name.to_owned(),
            state,
            shards: of.map(Manifest::copied_shards),
            bytes: of.map(Manifest::bytes),
            new_bytes: of.map(Manifest::new_bytes),
            created: of.map(|manifest| manifest.created.clone()),
            cluster_id: of.map(|manifest| manifest.cluster_id.clone()),
            missing: manifest.map(|manifest| manifest.missing).unwrap_or_default(),
        }
    }

    fn cells(&self) -> Vec<String> {
        let bytes = |count: Option<u64>| count.map(table::bytes).unwrap_or_default();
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
    let location = open_location(&arguments.place)?;
    let mut rows = Vec::new();
    for folder in list_backups(&location).await? {
        let (state, manifest) = match Manifest::find(&location, &folder.name).await {
            Ok(Some(manifest)) => (state(&manifest), Some(manifest)),
            Ok(None) if folder.is_in_progress() => {
                ("being written, or marks that backups are read".to_owned(), None)
            }
            // The backup was deleted or interrupted. Its directory may still hold files that other backups
            // use.
            Ok(None) => continue,
            Err(error) => (format!("{error:#}"), None),
        };
        rows.push(Row::new(&folder.name, state, manifest));
    }
    // The legacy layout has a single backup at the top level of the location.
    if rows.is_empty()
        && let Some(manifest) = Manifest::find(&location, "").await?
    {
        rows.push(Row::new(".", state(&manifest), Some(manifest)));
    }
    table::print(&match rows.as_slice() {
        _ if arguments.json => format!("{}\n", serde_json::to_string_pretty(&rows)?),
        [] => format!("there are no backups in {}\n", location.shown()),
        rows => {
            let cells: Vec<_> = rows.iter().map(Row::cells).collect();
            table::render(&["NAME", "CLUSTER", "SHARDS", "SIZE", "NEW", "STATE"], &cells)
        }
    })
}

/// Returns the value of the `state` field. The values are part of the JSON output and must not change.
fn state(manifest: &Manifest) -> String {
    match manifest.missing.len() as u64 {
        0 => "whole".to_owned(),
        missing => format!("lacks {}", table::many(missing, "shard")),
    }
}

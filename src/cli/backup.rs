//! Arguments and output of the backup commands. `tricord_backup` implements the operations.

pub(super) mod create;
mod deletions;
pub(super) mod list;
pub(super) mod restore;
pub(super) mod schedule;

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use tricord_backup::{OperationPhase, ProgressEvent, ProgressReport, ProgressReporter};
use tricord_cli::{stderr, table};
use tricord_model::ByteSize;
use tricord_object_storage::StorageLocation;

/// The lowest rate limit. Below it, data nodes would time out between two chunks.
const MIN_BYTES_PER_S: ByteSize = ByteSize::kib(128);

/// Prints the progress and status messages of an interactive command to stderr.
pub(super) const REPORTER: ProgressReporter =
    ProgressReporter { progress_interval: Duration::from_secs(2), on_event: print_event };

// The rate limit of a backup or a restore. Not a doc comment: that would become the help of the commands.
#[derive(Clone, Copy, Debug, Args)]
struct ThrottleArguments {
    /// Maximum transfer rate in bytes per second [default: unlimited]
    #[arg(long, value_name = "BYTES", value_parser = tricord_cli::min_size_parser(MIN_BYTES_PER_S))]
    max_bytes_per_s: Option<ByteSize>,
}

impl ThrottleArguments {
    /// Returns the limit, or 0 for none.
    fn bytes_per_s(self) -> u64 {
        self.max_bytes_per_s.map_or(0, ByteSize::as_u64)
    }
}

/// Opens a directory or URL with the object storage configuration from the environment.
pub(super) fn open_location(path: &Path) -> Result<StorageLocation> {
    StorageLocation::open(path, std::env::vars_os())
}

fn print_event(event: ProgressEvent) {
    let message = match event {
        ProgressEvent::Message(message) => message,
        ProgressEvent::Progress(ProgressReport { phase, shards, total_shards, bytes, total_bytes }) => {
            let verb = match phase {
                OperationPhase::Copy => "copied",
                OperationPhase::Check => "checked",
                OperationPhase::Verify => "verified",
                OperationPhase::Restore => "restored",
                OperationPhase::Replicate => "replicated",
            };
            let total_suffix =
                total_bytes.map(|total| format!(" of {}", table::format_bytes(total))).unwrap_or_default();
            format!("{verb} {shards} of {total_shards} shards, {}{total_suffix}", table::format_bytes(bytes))
        }
    };
    stderr::print(&format!("tricord: {message}\n"));
}

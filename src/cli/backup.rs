//! Backups of a cluster, or of a single process: `tricord cluster backup` takes a copy of every shard, `tricord cluster
//! restore` fills an empty cluster with them, `tricord check` looks at them. A backup is a folder with a manifest, which is
//! written last, and files with checksums, some of which lie in folders of earlier ones.

mod check;
mod consistent_point;
mod cut;
mod folders;
mod list;
mod manifest;
mod parts;
mod place;
mod progress;
mod restore;
mod retry;
mod schedule;
mod take;

pub(crate) use check::{is_backup, look};
pub(crate) use list::{ListArguments, list};
#[cfg(test)]
pub(crate) use manifest::read_under_checksum;
pub(crate) use restore::{RestoreArguments, restore};
pub(crate) use schedule::follow;
pub(crate) use take::{TakeArguments, backup, without_metadata};

use std::time::Duration;

use clap::Args;
use tricord_model::ByteSize;
use tricord_runtime::Throttle;

use crate::cli;

/// Shards that are copied at once; each takes a few MiB of memory.
const AT_ONCE: usize = 4;
/// How often a shard is tried again while its replicas change, and after which wait.
const ATTEMPTS: usize = 20;
const AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Bytes in one message.
const CHUNK_BYTES: usize = 1 << 20;

/// The least pace: nodes do not wait for ever until a piece of a copy is taken, or the next one of a restore comes.
const LEAST_PACE: ByteSize = ByteSize::kib(128);

// How fast copies are read or sent. Not a doc comment: that would become the help of the commands.
#[derive(Clone, Copy, Debug, Args)]
struct Pace {
    /// Read or send no more per second [default: without bound]
    #[arg(long, value_name = "BYTES", value_parser = cli::at_least(LEAST_PACE))]
    max_bytes_per_s: Option<ByteSize>,
}

impl Pace {
    fn throttle(self) -> Throttle {
        Throttle::new(self.max_bytes_per_s.map_or(0, ByteSize::as_u64))
    }
}

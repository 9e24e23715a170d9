//! The interface through which a restore converts the shards of a backup to writes for another shard count.

use crate::Error;
use crate::proto::datanode as pb;

/// The chunks of one shard of a backup. Reading them blocks.
pub type BackupChunks<'a> = &'a mut dyn Iterator<Item = Result<pb::SnapshotChunk, Error>>;

/// Receives writes without a cluster ID or epochs. Returns `false` if the restore has stopped.
pub type WriteSink<'a> = &'a mut dyn FnMut(pb::WriteRequest) -> bool;

/// Converts a backup to writes. All methods block.
///
/// The caller scans all shards, and then sends the writes of `begin`, of `export` for each shard, and of `finish`, in
/// this order. The same backup always results in the same writes, and repeating the latest write changes nothing. A
/// restore can therefore resume from the number of acknowledged writes.
pub trait Resharder: Send {
    /// Collects the state of a shard that concerns all new shards. Returns a description of each kind of its data
    /// that writes cannot reproduce exactly.
    fn scan(
        &mut self,
        header: &pb::SnapshotHeader,
        chunks: BackupChunks<'_>,
    ) -> Result<Vec<&'static str>, Error>;

    /// Returns whether the scanned shards have spans that span metrics do not include yet.
    fn has_uncounted_spans(&self) -> bool;

    /// Produces the writes that must precede all records.
    fn begin(&self, sink: WriteSink<'_>) -> Result<(), Error>;

    /// Produces the writes with the records of a shard.
    fn export(
        &self,
        header: &pb::SnapshotHeader,
        chunks: BackupChunks<'_>,
        sink: WriteSink<'_>,
    ) -> Result<(), Error>;

    /// Produces the writes that must follow all records.
    fn finish(&self, sink: WriteSink<'_>) -> Result<(), Error>;
}

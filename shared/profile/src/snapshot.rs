//! The snapshots of levels, and the labels that identify their sender.

use std::collections::BTreeMap;

use tricord_model::Labels;
use tricord_model::codec::{CodecError, Reader, Writer};
use xxhash_rust::xxh3::xxh3_64;

use crate::profile::ProfileHeader;

/// The label of a level that lists, separated by commas, the labels that come from its samples. The remaining
/// labels identify the sender.
pub const SAMPLE_LABELS_LABEL: &str = "__sample_labels__";

/// The snapshots of each series, in any order. Every series has at least one.
pub(crate) type SeriesSnapshots = BTreeMap<Labels, Vec<Snapshot>>;

/// The header of a level's profile without its labels. Snapshots are ordered by time first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Snapshot {
    pub(crate) time_ms: i64,
    /// A hash of the upload's ID.
    pub(crate) upload: u32,
    /// 0 if unknown.
    pub(crate) duration_ms: u32,
    pub(crate) total: u64,
}

impl Snapshot {
    pub(crate) fn from_header(header: &ProfileHeader) -> Self {
        Self {
            time_ms: header.time_ms,
            upload: xxh3_64(&header.id.0) as u32,
            duration_ms: u32::try_from(header.duration_ns / 1_000_000).unwrap_or(u32::MAX),
            total: header.total,
        }
    }

    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.i64(self.time_ms);
        out.u64(u64::from(self.upload));
        out.u64(u64::from(self.duration_ms));
        out.u64(self.total);
    }

    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self {
            time_ms: input.i64()?,
            upload: input.u32()?,
            duration_ms: input.u32()?,
            total: input.u64()?,
        })
    }
}

/// Sorts the snapshots of one sender, and adds up those of each upload.
pub(crate) fn merge_uploads(snapshots: &mut Vec<Snapshot>) {
    snapshots.sort_unstable();
    snapshots.dedup_by(|snapshot, previous| {
        let is_same_upload = (snapshot.time_ms, snapshot.upload) == (previous.time_ms, previous.upload);
        if is_same_upload {
            previous.total = previous.total.saturating_add(snapshot.total);
        }
        is_same_upload
    });
}

/// Returns the names of the labels of a series that come from its samples.
pub(crate) fn sample_label_names(labels: &Labels) -> impl Iterator<Item = &str> {
    labels.get(SAMPLE_LABELS_LABEL).into_iter().flat_map(|names| names.split(','))
}

/// Returns the labels that a series shares with all series of its sender.
pub(crate) fn sender_labels(labels: &Labels) -> Labels {
    labels.filtered(|name| name != SAMPLE_LABELS_LABEL && sample_label_names(labels).all(|own| own != name))
}

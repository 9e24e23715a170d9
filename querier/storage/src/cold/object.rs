//! The identity of an object in cold storage, and the files that hold it.
//!
//! An object is a byte stream that is split into *segment* files of a fixed size. Each segment is written with
//! one request, so an interrupted upload leaves only ordinary files, never an incomplete multipart upload.

use std::num::NonZeroU64;
use std::ops::Range;

use bytes::Bytes;
use tricord_model::{Seq, ShardId};
use xxhash_rust::xxh3::xxh3_64;

use super::ColdBucket;
use crate::error::BucketError;
use crate::manifest::cold::CHECKSUM_BYTES;
use crate::manifest::{ColdObject, SEGMENT_BYTES};

/// An object with everything that determines the names of its files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObjectPath<'a> {
    pub(crate) shard: ShardId,
    pub(crate) day_ms: i64,
    /// The name of the retention class.
    pub(crate) class: &'a str,
    pub(crate) object: ColdObject,
}

impl<'a> ObjectPath<'a> {
    /// Returns the name of a segment file, including the shard's directory.
    pub(crate) fn segment_name(&self, segment: u64) -> String {
        let ColdObject { freeze, id, .. } = self.object;
        format!("{}/{}_{freeze}_{id:016x}_{}.{segment}", shard_directory(self.shard), self.day_ms, self.class)
    }

    /// Parses the name of a file in a shard's directory. The length of the result's object is 0. Also accepts
    /// the temporary files that a directory uses for atomic writes.
    pub(crate) fn parse(shard: ShardId, file_name: &'a str) -> Option<Self> {
        let mut parts = file_name.split_once('.')?.0.splitn(4, '_');
        let day_ms = parts.next()?.parse().ok()?;
        let freeze = Seq(parts.next()?.parse().ok()?);
        let id = NonZeroU64::new(u64::from_str_radix(parts.next()?, 16).ok()?)?;
        Some(Self { shard, day_ms, class: parts.next()?, object: ColdObject { freeze, id, bytes: 0 } })
    }

    /// Returns the segment file that holds the start of `range`, and the part of `range` in that file.
    pub(super) fn locate(&self, range: Range<u64>) -> (String, Range<u64>) {
        let segment = range.start / SEGMENT_BYTES;
        let start = range.start % SEGMENT_BYTES;
        (self.segment_name(segment), start..SEGMENT_BYTES.min(start + (range.end - range.start)))
    }

    /// Reads a range of the object without caching it.
    pub(super) fn read(
        &self,
        bucket: &dyn ColdBucket,
        mut range: Range<u64>,
    ) -> Result<Vec<u8>, BucketError> {
        let mut bytes = Vec::new();
        while !range.is_empty() {
            let part = read_range(bucket, self.locate(range.clone()))?;
            range.start += part.len() as u64;
            bytes.extend_from_slice(&part);
        }
        Ok(bytes)
    }

    /// Reads and verifies a segment file, including its checksum.
    pub(crate) fn read_segment(&self, bucket: &dyn ColdBucket, segment: u64) -> Result<Bytes, BucketError> {
        let len = SEGMENT_BYTES.min(self.object.bytes - segment * SEGMENT_BYTES) + CHECKSUM_BYTES;
        let file = read_range(bucket, (self.segment_name(segment), 0..len))?;
        if is_segment_intact(&file) {
            Ok(file)
        } else {
            Err(BucketError::Corrupt(self.segment_name(segment)))
        }
    }

    /// Returns the error for an object whose content is wrong at `offset`.
    pub(crate) fn corruption_at(&self, offset: u64) -> BucketError {
        BucketError::Corrupt(self.segment_name(offset / SEGMENT_BYTES))
    }
}

/// Returns the directory of a shard's objects.
#[must_use]
pub fn shard_directory(shard: ShardId) -> String {
    format!("shard-{:05}", shard.0)
}

/// Reads one range of a file. A shorter response is an error.
pub(super) fn read_range(
    bucket: &dyn ColdBucket,
    request: (String, Range<u64>),
) -> Result<Bytes, BucketError> {
    let mut response = Err(BucketError::Unavailable("the request returned no result".to_owned()));
    bucket.read_ranges(std::slice::from_ref(&request), &mut |_, result| response = result);
    let (name, range) = request;
    response.and_then(|bytes| {
        if bytes.len() as u64 == range.end - range.start {
            Ok(bytes)
        } else {
            Err(BucketError::Corrupt(name))
        }
    })
}

/// Appends the checksum that completes a segment file.
pub(super) fn append_checksum(segment: &mut Vec<u8>) {
    let checksum = xxh3_64(segment);
    segment.extend_from_slice(&checksum.to_le_bytes());
}

fn is_segment_intact(file: &[u8]) -> bool {
    file.split_last_chunk().is_some_and(|(data, checksum)| xxh3_64(data) == u64::from_le_bytes(*checksum))
}

/// Returns whether a backup's item is an intact segment file of a shard. A valid name cannot leave the shard's
/// directory.
pub(crate) fn is_segment_of(shard: ShardId, name: &str, file: &[u8]) -> bool {
    let file_name = name.strip_prefix(&shard_directory(shard)).and_then(|rest| rest.strip_prefix('/'));
    let is_safe =
        |file_name: &&str| file_name.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_.".contains(&c));
    file_name.filter(is_safe).and_then(|file_name| ObjectPath::parse(shard, file_name)).is_some()
        && is_segment_intact(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segment_names_round_trip_and_stay_in_their_directory() {
        let object = ColdObject { freeze: Seq(12), id: NonZeroU64::MAX, bytes: 0 };
        let name = ObjectPath { shard: ShardId(3), day_ms: -5, class: "a_b-c", object }.segment_name(7);
        assert_eq!(name, "shard-00003/-5_12_ffffffffffffffff_a_b-c.7");
        let parsed = ObjectPath::parse(ShardId(3), "-5_12_ffffffffffffffff_a_b-c.7.0badcafe.new").unwrap();
        assert_eq!((parsed.day_ms, parsed.class, parsed.object), (-5, "a_b-c", object));
        let mut file = vec![1, 2, 3];
        append_checksum(&mut file);
        assert!(is_segment_of(ShardId(3), &name, &file));
        assert!(!is_segment_of(ShardId(4), &name, &file) && !is_segment_of(ShardId(3), &name, &file[1..]));
        assert!(!is_segment_of(ShardId(3), "shard-00003/1_1_1_a./../../x", &file));
    }
}

//! Decides when two equal log records are the same record.
//!
//! A shard detects a retry by the hash of one stream's records in one chunk, and drops these records. The
//! content is not enough to identify a retry, because equal lines with equal timestamps are common in real
//! logs. The ingester therefore salts the hash with a request ID. Data nodes treat the hash as opaque.

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// How the log records of a request are identified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordIdentity {
    /// Records with equal stream, timestamp, line and metadata are one record, as Loki's push protocol
    /// defines.
    #[default]
    Content,
    /// Every record is stored, unless a request with this ID already delivered it.
    Request(u64),
}

impl RecordIdentity {
    /// Identifies a request by its uncompressed body, so that every ingester derives the same ID for a retry.
    pub fn from_body(body: &[u8]) -> Self {
        Self::Request(xxh3_64(body))
    }

    /// Like [`RecordIdentity::from_body`], for a document whose ID is not part of the body.
    pub fn from_document(id: &str, body: &[u8]) -> Self {
        Self::Request(xxh3_64_with_seed(body, xxh3_64(id.as_bytes())))
    }

    /// Identifies Kafka messages by the position of the first one.
    pub fn from_position(topic: &str, partition: i32, offset: i64) -> Self {
        let seed = xxh3_64_with_seed(topic.as_bytes(), partition as u64);
        Self::Request(xxh3_64_with_seed(&offset.to_le_bytes(), seed))
    }

    /// Returns a random request ID, for protocols whose clients never retry.
    pub fn unique() -> Self {
        Self::Request(rand::random())
    }

    /// Returns the salt for the stream hashes of a chunk. `chunk_index` counts the request's chunks for one
    /// shard, so that equal chunks of a large request are not mistaken for retries of each other.
    pub(super) fn salt(self, chunk_index: u64) -> Option<u64> {
        match self {
            Self::Content => None,
            Self::Request(id) => Some(xxh3_64_with_seed(&chunk_index.to_le_bytes(), id)),
        }
    }
}

//! Decides when two equal log records are the same record.
//!
//! A shard detects a retry by the hash of one stream's records in one chunk, and drops these records. The
//! content is not enough to identify a retry, because equal lines with equal timestamps are common in real
//! logs. The ingester therefore salts the hash with a request ID. Data nodes treat the hash as opaque.
//!
//! Log rules must not make different records equal, so identities come from what the client sent. Shards store
//! them, so any that depends on something that a rule removed is concealed with a [`RetryKey`].

#[cfg(test)]
mod tests;

use tricord_model::Labels;
use tricord_model::codec::Writer;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed, xxh3_128};

use crate::decode::logs::SentRecord;
use crate::log_rules::RetryKey;

/// How the log records of a request are identified.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordIdentity {
    /// Records with equal stream, timestamp, line and metadata are one record, as Loki's push protocol
    /// defines.
    #[default]
    Content,
    /// Every record is stored, unless a request with this ID already delivered it.
    Request(u64),
    /// Like [`RecordIdentity::Request`], with an ID that is an unkeyed hash of the request's content.
    Body(u64),
}

impl RecordIdentity {
    /// Identifies a request by its uncompressed body, so that every ingester derives the same ID for a retry.
    pub fn from_body(body: &[u8]) -> Self {
        Self::Body(xxh3_64(body))
    }

    /// Like [`RecordIdentity::from_body`], for a document whose ID is not part of the body.
    pub fn from_document(id: &str, body: &[u8]) -> Self {
        Self::Body(xxh3_64_with_seed(body, xxh3_64(id.as_bytes())))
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

    /// Returns an identity that reveals nothing about the request's content without `key`.
    pub(super) fn concealed(self, key: RetryKey) -> Self {
        match self {
            Self::Content | Self::Request(_) => self,
            Self::Body(hash) => Self::Request(key.conceal(u128::from(hash)) as u64),
        }
    }

    /// Returns the salt for the stream hashes of a chunk. `chunk_index` counts the request's chunks for one
    /// shard, so that equal chunks of a large request are not mistaken for retries of each other.
    pub(super) fn salt(self, chunk_index: u64) -> Option<u64> {
        match self {
            Self::Content => None,
            Self::Request(id) | Self::Body(id) => Some(xxh3_64_with_seed(&chunk_index.to_le_bytes(), id)),
        }
    }
}

/// Returns the hash that identifies a record that rules changed, under [`RecordIdentity::Content`].
pub(super) fn hash_sent_record(sent: SentRecord<'_>, key: RetryKey, scratch: &mut Vec<u8>) -> u128 {
    scratch.clear();
    let out = &mut Writer::new(scratch);
    out.raw(&sent.row.time_ns.to_le_bytes());
    out.raw(&xxh3_128(sent.row.line.as_bytes()).to_le_bytes());
    Labels::encode_pairs(sent.stream.iter().copied(), out);
    Labels::encode_pairs(sent.row.metadata.iter().copied(), out);

    key.conceal(xxh3_128(scratch))
}

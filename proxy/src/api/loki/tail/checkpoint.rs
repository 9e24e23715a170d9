//! The state from which a live tail resumes, and its text form.
//!
//! WAL positions count the writes of all tenants, so they are encrypted, and neither the length nor the equality of two
//! checkpoints depends on them. The key is derived from the cluster ID, which is random, known to every proxy, and shown
//! only to cluster administrators.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::digest::{SHA256, digest};
use tricord_fragment::changes::ShardPositions;
use tricord_fragment::log::LogCursor;
use tricord_model::{Seq, ShardId};

use crate::api::loki::cursor::{format_cursor, parse_cursor};

/// The positions of more shards are omitted, so that a checkpoint fits in a URL.
const MAX_SHARDS: u32 = 512;
const UNKNOWN_POSITION: Seq = Seq(u64::MAX);

/// A tail has sent the lines that are before `cursor` and that arrived up to `positions`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TailCheckpoint {
    pub(super) cursor: LogCursor,
    pub(super) positions: ShardPositions,
}

impl TailCheckpoint {
    /// Returns the cursor, followed by a period and the encrypted positions if there are any.
    pub(super) fn format(&self, cluster_id: &str) -> String {
        let cursor = format_cursor(self.cursor);
        match encrypt_positions(&self.positions, cluster_id) {
            Some(positions) => format!("{cursor}.{positions}"),
            None => cursor,
        }
    }

    /// Ignores the positions of another cluster, such as those from before a restore.
    pub(super) fn parse(text: &str, cluster_id: &str) -> Option<Self> {
        let (cursor, positions) = text.split_once('.').unwrap_or((text, ""));
        let cursor = parse_cursor(cursor)?;
        Some(Self { cursor, positions: decrypt_positions(positions, cluster_id).unwrap_or_default() })
    }
}

fn derive_key(cluster_id: &str) -> Option<LessSafeKey> {
    let key = digest(&SHA256, format!("tail checkpoint {cluster_id}").as_bytes());
    UnboundKey::new(&CHACHA20_POLY1305, key.as_ref()).ok().map(LessSafeKey::new)
}

fn encrypt_positions(positions: &ShardPositions, cluster_id: &str) -> Option<String> {
    let last_shard = positions.keys().next_back().filter(|shard| shard.0 < MAX_SHARDS)?;
    let mut bytes: Vec<u8> = (0..=last_shard.0)
        .flat_map(|shard| positions.get(&ShardId(shard)).unwrap_or(&UNKNOWN_POSITION).0.to_le_bytes())
        .collect();

    let nonce: [u8; NONCE_LEN] = rand::random();
    let key = derive_key(cluster_id)?;
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut bytes).ok()?;
    Some(URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat()))
}

fn decrypt_positions(text: &str, cluster_id: &str) -> Option<ShardPositions> {
    let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (nonce, ciphertext) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let key = derive_key(cluster_id)?;
    let plaintext = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), ciphertext).ok()?;

    let positions = plaintext.as_chunks::<8>().0.iter().map(|chunk| Seq(u64::from_le_bytes(*chunk)));
    Some((0..MAX_SHARDS).map(ShardId).zip(positions).filter(|(_, seq)| *seq != UNKNOWN_POSITION).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::loki::cursor::time_position;

    fn checkpoint(positions: &[(u32, u64)]) -> TailCheckpoint {
        let positions = positions.iter().map(|(shard, seq)| (ShardId(*shard), Seq(*seq))).collect();
        TailCheckpoint { cursor: time_position(7), positions }
    }

    #[test]
    fn checkpoints_round_trip() {
        for expected in [checkpoint(&[(1, 0), (3, 1 << 60)]), checkpoint(&[])] {
            assert_eq!(TailCheckpoint::parse(&expected.format("a"), "a"), Some(expected));
        }
        assert_eq!(TailCheckpoint::parse("7_0.1", "a"), None);
    }

    #[test]
    fn checkpoints_do_not_reveal_positions() {
        let text = checkpoint(&[(0, 1)]).format("a");
        assert_ne!(text, checkpoint(&[(0, 1)]).format("a"));
        assert_eq!(text.len(), checkpoint(&[(0, 1 << 60)]).format("a").len());
        assert_eq!(TailCheckpoint::parse(&text, "b"), Some(checkpoint(&[])));
    }
}

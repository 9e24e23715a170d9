//! The state row of the retry histories. `docs/internals/format.md` has the layout.
//!
//! The row consists of words of eight bytes. Release 0.2.0 wrote it as a plain list of hashes, and appended such hashes to
//! the histories that it received in a snapshot.

use std::sync::Arc;

use tricord_model::Seq;

use super::UNKNOWN_TENANT;
use super::history::RetryHistory;
use crate::Error;
use crate::tombstone::{decode_payload, delete_payload};

const WORD_BYTES: usize = 8;
const MAGIC: Word = *b"retries2";
/// With these bits, release 0.2.0 marks the deletion of a tenant, to which any earlier hash may belong.
const DELETION_MARKER_BITS: u64 = 0xff_ffff << 40;

type Word = [u8; WORD_BYTES];
type Histories = foldhash::HashMap<u64, Box<RetryHistory>>;

/// Encodes the hashes and deletes of the entries up to `through`.
pub(super) fn encode(histories: &Histories, through: Seq) -> Vec<u8> {
    let mut words = vec![MAGIC, (histories.len() as u64).to_le_bytes()];

    for (key, history) in histories {
        let hashes = history.hashes_through(through);
        let deletes = &history.deletes()[..history.deletes().partition_point(|delete| delete.seq <= through)];
        words.extend(
            [*key, history.owner_hash, hashes.len() as u64, deletes.len() as u64].map(u64::to_le_bytes),
        );
        words.extend(hashes.map(u64::to_le_bytes));

        for delete in deletes {
            let payload = delete
                .tombstone
                .as_ref()
                .map(|tombstone| delete_payload(&tombstone.tenant, &tombstone.deletion));
            let mut payload = Vec::from(payload.unwrap_or_default());
            words.extend([history.count_before(delete) as u64, payload.len() as u64].map(u64::to_le_bytes));

            payload.resize(payload.len().next_multiple_of(WORD_BYTES), 0);
            words.extend_from_slice(payload.as_chunks().0);
        }
    }
    words.into_flattened()
}

pub(super) fn decode(row: &[u8]) -> Result<Histories, Error> {
    let mut input = WordReader(row.as_chunks().0);
    let mut histories = Histories::default();

    if input.0.first() == Some(&MAGIC) {
        input.words(1)?;
        for _ in 0..input.number()? {
            histories.insert(input.number()?, Box::new(decode_history(&mut input)?));
        }
    }

    for hash in input.0.iter().copied().map(u64::from_le_bytes) {
        match hash & DELETION_MARKER_BITS {
            DELETION_MARKER_BITS => histories.clear(),
            _ => histories.entry(UNKNOWN_TENANT).or_default().push(hash),
        }
    }
    Ok(histories)
}

fn decode_history(input: &mut WordReader<'_>) -> Result<RetryHistory, Error> {
    let mut history = RetryHistory::new(input.number()?);
    let hash_count = input.number()? as usize;
    let delete_count = input.number()?;
    let mut hashes = input.words(hash_count)?.iter().copied().map(u64::from_le_bytes);

    for _ in 0..delete_count {
        let preceding = (input.number()? as usize).saturating_sub(history.len());
        hashes.by_ref().take(preceding).for_each(|hash| history.push(hash));

        let length = input.number()? as usize;
        let payload = &input.words(length.div_ceil(WORD_BYTES))?.as_flattened()[..length];
        let tombstone = (length > 0).then(|| decode_payload(payload, Seq(0))).transpose()?;
        history.push_delete(Seq(0), tombstone.map(Arc::new));
    }

    hashes.for_each(|hash| history.push(hash));
    Ok(history)
}

struct WordReader<'r>(&'r [Word]);

impl<'r> WordReader<'r> {
    fn words(&mut self, count: usize) -> Result<&'r [Word], Error> {
        self.0.split_off(..count).ok_or_else(|| Error::corrupt("truncated row of retry hashes"))
    }

    fn number(&mut self) -> Result<u64, Error> {
        Ok(u64::from_le_bytes(self.words(1)?[0]))
    }
}

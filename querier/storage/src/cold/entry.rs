//! Freezes and records in the WAL. `tricord_replication::TieringLog` describes the protocol.

use bytes::Bytes;
use tricord_model::Seq;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_replication::TieringEntry;

use crate::Error;
use crate::manifest::ColdObject;
use crate::signal::{RecordCounts, SIGNALS};

/// The first payload byte of a freeze or a record.
const TIERING_ENTRY_TAG: u8 = 4;

/// A freeze or a record.
pub(crate) type ColdEntry = TieringEntry<RecordedObject>;

/// An object in a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordedObject {
    /// The name of the retention class, because class numbers differ between nodes.
    pub(crate) class: String,
    pub(crate) object: ColdObject,
    pub(crate) records: RecordCounts,
}

/// Returns whether a WAL payload is a freeze or a record.
pub(crate) fn is_tiering_entry(payload: &[u8]) -> bool {
    payload.first() == Some(&TIERING_ENTRY_TAG)
}

/// Encodes a WAL payload. The primary encodes a freeze before it has a sequence number, as freeze 0.
pub(crate) fn encode(entry: &ColdEntry) -> Vec<u8> {
    let mut bytes = vec![TIERING_ENTRY_TAG];
    let out = &mut Writer::new(&mut bytes);
    out.i64(entry.day_ms);
    out.u64(entry.freeze.0);
    out.u64(entry.objects.len() as u64);
    for RecordedObject { class, object, records } in &entry.objects {
        out.str(class);
        object.encode(out);
        out.u64(SIGNALS.len() as u64);
        records.iter().for_each(|count| out.u64(count));
    }
    bytes
}

/// Decodes the payload of entry `seq`.
pub(crate) fn decode(payload: &[u8], seq: Seq) -> Result<ColdEntry, Error> {
    let input = &mut Reader::new(payload);
    if input.u8()? != TIERING_ENTRY_TAG {
        return Err(Error::corrupt("WAL entry is not a cold tier entry"));
    }
    let day_ms = input.i64()?;
    let freeze = Some(Seq(input.u64()?)).filter(|freeze| *freeze > Seq(0)).unwrap_or(seq);
    let mut objects = Vec::new();
    for _ in 0..input.count(5)? {
        let class = input.str()?.to_owned();
        let object = ColdObject::decode(input)?;
        let signal_count = input.count(1)?;
        if signal_count > SIGNALS.len() {
            return Err(CodecError::Invalid("cold tier entry has an unknown signal").into());
        }
        objects.push(RecordedObject { class, object, records: RecordCounts::read(input, signal_count)? });
    }
    Ok(TieringEntry { day_ms, freeze, objects })
}

/// Converts a backup's entry for a restore. A backup has the objects of installed records only, so a record
/// loses its objects. If it was not installed, its freeze remains open, and the new primary uploads the day.
pub(crate) fn without_objects(payload: &[u8], seq: Seq) -> Result<Bytes, Error> {
    Ok(encode(&TieringEntry { objects: Vec::new(), ..decode(payload, seq)? }).into())
}

//! The time range and the object of a generation in cold storage.

use std::num::NonZeroU64;

use tricord_model::Seq;
use tricord_model::codec::{CodecError, Reader, Writer};

/// The number of windows in a *day*, the time range of a cold generation.
pub(crate) const WINDOWS_PER_DAY: u16 = 48;

/// The bytes of an object per segment. A segment is held in memory while it is transferred.
pub(crate) const SEGMENT_BYTES: u64 = if cfg!(test) { 16 << 10 } else { 16 << 20 };

/// The size of the checksum at the end of each segment file.
pub(crate) const CHECKSUM_BYTES: u64 = 8;

/// Returns the start of the day that contains `time_ms`.
pub(crate) fn day_start(time_ms: i64, window_len_ms: i64) -> i64 {
    let day_len_ms = day_len_ms(window_len_ms);
    time_ms.div_euclid(day_len_ms).saturating_mul(day_len_ms)
}

pub(crate) fn day_len_ms(window_len_ms: i64) -> i64 {
    window_len_ms.max(1).saturating_mul(i64::from(WINDOWS_PER_DAY))
}

/// Identifies an object among those of a shard and day.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ColdObject {
    /// The freeze for which the object was uploaded.
    pub(crate) freeze: Seq,
    /// A random number that is unique to the upload.
    pub(crate) id: NonZeroU64,
    /// The length of the object.
    pub(crate) bytes: u64,
}

impl ColdObject {
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        [self.freeze.0, self.id.get(), self.bytes].into_iter().for_each(|number| out.u64(number));
    }

    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let freeze = Seq(input.u64()?);
        let id = NonZeroU64::new(input.u64()?).ok_or(CodecError::Invalid("cold object has the ID 0"))?;
        Ok(Self { freeze, id, bytes: input.u64()? })
    }

    pub(crate) fn segment_count(&self) -> u64 {
        self.bytes.div_ceil(SEGMENT_BYTES)
    }

    /// Returns the total size of the segment files.
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.bytes + self.segment_count() * CHECKSUM_BYTES
    }
}

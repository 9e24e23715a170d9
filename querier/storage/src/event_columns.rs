//! Column codecs for strings and integers, independent of any signal. Log blocks and span blocks are built
//! from them.
//!
//! `encode` picks an encoding for each string column and `decode` reads single values back. [`metadata`]
//! stores sparse name-value pairs as one column per name. Integers are stored as byte planes. Everything ends
//! up in zstd frames, which are decompressed on first access.

pub(crate) mod ascii;
pub(crate) mod byte_planes;
mod clock_field;
pub(crate) mod column_frame;
pub(crate) mod decode;
pub(crate) mod encode;
pub(crate) mod frame_builder;
pub(crate) mod lazy_frame;
pub mod metadata;
pub(crate) mod row_index;
pub(crate) mod timestamps;

use tricord_model::codec::Reader;

use crate::Error;

/// The zstd level of frames, which are written once and read often.
pub(crate) const ZSTD_LEVEL: i32 = 3;

/// Consumes the version byte. Fails unless it equals `version`.
pub(crate) fn check_version(input: &mut Reader<'_>, version: u8) -> Result<(), Error> {
    if input.u8()? == version { Ok(()) } else { Err(unknown_version()) }
}

/// Consumes and returns the version byte. Fails unless it is between 1 and `max_version`.
pub(crate) fn read_version(input: &mut Reader<'_>, max_version: u8) -> Result<u8, Error> {
    let version = input.u8()?;
    if (1..=max_version).contains(&version) { Ok(version) } else { Err(unknown_version()) }
}

fn unknown_version() -> Error {
    Error::corrupt(
        "log or span block has an unknown format version; it may have been written by a newer Tricord \
         version",
    )
}

//! Blocks of spans: the columns that messages have in common, by trace and from the roots down.

mod filter;
mod message;
mod messages;
mod read;
mod sampled;
#[cfg(test)]
mod tests;
mod write;

pub use filter::Wanted;
pub use message::column;
pub(crate) use read::contexts;
pub use read::{SpanBlock, SpanContext, SpanHead};
pub(crate) use sampled::{Left, sampled};
pub(crate) use write::{Encoded, encode, encode_sampled};

/// Whether the first trace of a block began in the one before it, and whether the last one goes on in the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) before: bool,
    pub(crate) behind: bool,
}

impl Cut {
    /// Where nobody has told.
    pub(crate) const MAYBE: Self = Self { before: true, behind: true };
}

/// Blocks of version 1 have whole messages, see [`spans`](super::spans).
pub(crate) const VERSION: u8 = 2;
/// That of blocks with traces that stand for others, which sampling has left out.
pub(crate) const SAMPLED: u8 = 3;
/// The earliest and the latest start, before the version.
pub(crate) const BOUNDS_BYTES: usize = 16;
/// The zstd level of blocks: they are written once and read often.
const LEVEL: i32 = 3;

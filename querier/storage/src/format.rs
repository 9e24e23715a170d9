//! The data format versions. `docs/internals/format.md` lists what each has added.

/// The newest format. A directory gets it only from [`Store::raise_format`](crate::Store::raise_format), and a layout
/// that it adds may be written only after that.
pub const CURRENT_FORMAT: u32 = 10;
/// The format of release 0.3.0. A directory keeps it for as long as a rollback to that release must work.
pub const PREVIOUS_FORMAT: u32 = 9;
/// The oldest format that a release has written, and that this release reads.
pub const OLDEST_FORMAT: u32 = 4;
/// The first format that records whether removed data may remain in files.
pub(crate) const SCRUB_MARKER_SINCE: u32 = 8;

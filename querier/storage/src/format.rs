//! The data format versions. `docs/internals/format.md` lists what each has added.

/// The format version that this release writes.
pub(crate) const CURRENT_FORMAT: u32 = 9;
/// The oldest format that a release has written, and that this release reads.
pub const OLDEST_FORMAT: u32 = 4;
/// The first format that records whether removed data may remain in files.
pub(crate) const SCRUB_MARKER_SINCE: u32 = 8;

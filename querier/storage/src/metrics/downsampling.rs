//! Downsampling of old samples.
//!
//! A query downsamples raw samples while it reads them (`read`), using the cutoffs that its fragment carries.
//! Compaction and cleanup store the same result (`compact`) after a rule's cutoff has passed an entire
//! generation. A stored series describes its own downsampled ranges (`encoding`), so it is read correctly
//! without the rule.

pub(crate) mod compact;
pub(super) mod encoding;
mod read;

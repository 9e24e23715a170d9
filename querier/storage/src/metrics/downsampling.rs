//! Downsampling of old samples.
//!
//! A query downsamples raw samples while it reads them, using the cutoffs that its fragment carries.
//! Compaction and cleanup store the same result (`rules`) after a rule's cutoff has passed an entire
//! generation. A stored series describes its own downsampled ranges (`encoding`), so it is read correctly
//! without the rule.

pub(super) mod encoding;
pub(crate) mod rules;

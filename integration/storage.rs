//! Tests of stored data: deletes, retention, corruption and the formats of released versions.

mod check;
mod deletes;
mod expiry;
pub(crate) mod released;
mod retention;
mod spill_files;

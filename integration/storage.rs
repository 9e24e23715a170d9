//! Tests of stored data: deletes, retention, corruption and the formats of released versions.

pub(crate) mod check;
mod delete_selection;
mod deletes;
pub(crate) mod expiry;
pub(crate) mod released;
pub(crate) mod retention;
mod retries;
mod spill_files;

//! What must be there is written down a second time; what is lost or damaged is found, fenced, told and repaired.

pub(crate) mod check;
pub(crate) mod damage;
pub(crate) mod drop_corrupt_files;
pub(crate) mod guard;
pub(crate) mod ledger_writer;
pub(crate) mod lost_files;
pub(crate) mod manifest_copy;
pub(crate) mod repair;

//! What must be there is written down a second time; what is lost or damaged is found, fenced, told and repaired.

pub(crate) mod bookkeeping;
pub(crate) mod check;
pub(crate) mod damage;
pub(crate) mod give_up;
pub(crate) mod guard;
pub(crate) mod lost_files;
pub(crate) mod manifest_copy;
pub(crate) mod repair;

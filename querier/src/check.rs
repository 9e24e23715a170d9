//! Offline integrity check of a data node's directory.

use std::path::Path;

use tricord_metadata_client::{Identity, IdentityError};

use tricord_storage::{self as storage, CheckProgress, CheckReport, Finding};

use crate::error::Error;

/// Checks everything that a data node has stored in `data_dir`, without modifying it. No other process may
/// have the directory open. Calls `progress` repeatedly during the check.
///
/// # Errors
/// [`Error`] if the check cannot run because the store is missing, unreadable, or was written by a newer
/// version.
pub fn check(data_dir: &Path, progress: &dyn Fn(CheckProgress)) -> Result<CheckReport, Error> {
    let dir = data_dir.join("querier");
    let identity = Identity::load(&dir);
    let mut report = storage::check(&data_dir.join("store"), progress).map_err(|error| match error {
        storage::Error::Invalid(why) => Error::Config(why),
        error => error.into(),
    })?;
    let finding = |what: String| Finding {
        place: dir.display().to_string(),
        what,
        lost: "who this node is: it cannot join its cluster".to_owned(),
        advice: "restore identity.json, or give this node a new data directory so that it joins as a new one"
            .to_owned(),
        ..Finding::default()
    };
    match identity {
        Ok(Some(identity)) if identity.is_registered() => {}
        Ok(_) => report.findings.push(finding("the node's identity is missing".to_owned())),
        Err(error @ IdentityError::Damaged { .. }) => report.findings.push(finding(error.to_string())),
        Err(error) => return Err(Error::Io(error.to_string())),
    }
    Ok(report)
}

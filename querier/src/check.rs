//! Offline integrity check of a data node's directory.

use std::path::Path;

use tricord_metadata_client::{IdentityError, NodeIdentity};

use tricord_storage::{self as storage, CheckFinding, CheckProgress, CheckReport};

use crate::error::Error;

/// Checks everything that a data node has stored in `data_dir`, without modifying it. No other process may
/// have the directory open. Calls `progress` repeatedly during the check.
///
/// # Errors
/// [`Error`] if the check cannot run because the store is missing, unreadable, or was written by a newer
/// version.
pub fn check(data_dir: &Path, progress: &dyn Fn(CheckProgress)) -> Result<CheckReport, Error> {
    let dir = data_dir.join("querier");
    let identity = NodeIdentity::load(&dir);
    let mut report = storage::check(&data_dir.join("store"), progress).map_err(|error| match error {
        storage::Error::Invalid(reason) => Error::Config(reason),
        error => error.into(),
    })?;

    let identity_finding = |problem: String| CheckFinding {
        place: dir.display().to_string(),
        what: problem,
        lost: "this node's identity, without which it cannot join its cluster".to_owned(),
        advice:
            "restore identity.json, or give this node a new data directory so that it joins as a new node"
                .to_owned(),
        ..CheckFinding::default()
    };
    match identity {
        Ok(Some(identity)) if identity.is_registered() => {}
        Ok(_) => report.findings.push(identity_finding("the node's identity is missing".to_owned())),
        Err(error @ IdentityError::Corrupt { .. }) => {
            report.findings.push(identity_finding(error.to_string()))
        }
        Err(error) => return Err(Error::Io(error.to_string())),
    }

    Ok(report)
}

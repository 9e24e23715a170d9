//! The file that records that a replica or archive was removed after the last scrub, so its bytes may remain.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::{Error, durable};

const FILE_NAME: &str = "UNSCRUBBED";

/// A count of removals, whose file exists while it is above 0.
pub(crate) struct ScrubMarker {
    dir: PathBuf,
    removals: Mutex<u64>,
}

impl ScrubMarker {
    pub(crate) fn load(dir: &Path) -> Self {
        let exists = dir.join(FILE_NAME).try_exists().unwrap_or(true);
        Self { dir: dir.to_owned(), removals: Mutex::new(exists.into()) }
    }

    pub(crate) fn removals(&self) -> u64 {
        *self.removals.lock()
    }

    /// Durably records a removal. After startup, the caller holds the flush lock until the removal is done.
    pub(crate) fn set(&self) -> Result<(), Error> {
        let mut removals = self.removals.lock();
        if *removals == 0 {
            durable::replace(&self.dir, FILE_NAME, &[])?;
        }
        *removals += 1;
        Ok(())
    }

    /// Clears the marker, unless there were more removals than a scrub has covered.
    pub(crate) fn clear(&self, covered: u64) {
        let mut removals = self.removals.lock();
        if *removals == covered {
            // A file that remains only causes another scrub.
            let _ = std::fs::remove_file(self.dir.join(FILE_NAME));
            *removals = 0;
        }
    }
}

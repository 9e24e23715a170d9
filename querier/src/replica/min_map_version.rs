//! The minimum shard map version that may create shards on this node.
//!
//! Dropping a shard also drops its stored epoch, and with it the record of what the replica has acknowledged.
//! After a restart, a lagging metadata member could serve an older map in which this node still holds the
//! shard. An empty replica would then be mistaken for the dropped one. To prevent this, the node records the
//! map version before it drops a shard, and never creates shards from an older map.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use tricord_storage::Error;

const FILE_NAME: &str = "map-floor";

/// The minimum map version, persisted in a file.
pub(super) struct MinMapVersion {
    dir: PathBuf,
    version: Mutex<u64>,
}

impl MinMapVersion {
    /// Loads the version from the node's directory. An unreadable file is treated as missing, because the
    /// version only protects against a lagging metadata member shortly after startup.
    pub(super) fn open(dir: &Path) -> Self {
        let path = dir.join(FILE_NAME);
        let version = match fs::read_to_string(&path) {
            Ok(text) => text.trim().parse().map_err(|error: std::num::ParseIntError| error.to_string()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            Err(error) => Err(error.to_string()),
        };
        let version = version.unwrap_or_else(|error| {
            tracing::warn!(path = %path.display(), error, "cannot read the minimum shard map version; accepting any version");
            0
        });
        Self { dir: dir.to_owned(), version: Mutex::new(version) }
    }

    /// Returns whether a map with this version may create shards.
    pub(super) fn allows(&self, version: u64) -> bool {
        version >= *self.version.lock()
    }

    /// Returns the minimum version.
    pub(super) fn version(&self) -> u64 {
        *self.version.lock()
    }

    /// Durably raises the minimum to `version`. Blocks on disk I/O if the minimum changes.
    pub(super) fn raise(&self, version: u64) -> Result<(), Error> {
        let mut current = self.version.lock();
        if version > *current {
            let path = self.dir.join(FILE_NAME);
            tricord_file_io::replace(&path, version.to_string().as_bytes())
                .map_err(|error| Error::io("write", &path, &error))?;
            *current = version;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_is_durable_and_never_decreases() {
        let dir = tempfile::tempdir().unwrap();
        let min_version = MinMapVersion::open(dir.path());
        assert!(min_version.allows(0));
        min_version.raise(7).unwrap();
        min_version.raise(5).unwrap();
        assert!(!min_version.allows(6) && min_version.allows(7));
        drop(min_version);
        let min_version = MinMapVersion::open(dir.path());
        assert!(!min_version.allows(6) && min_version.allows(7));
        fs::write(dir.path().join(FILE_NAME), "x").unwrap();
        assert!(MinMapVersion::open(dir.path()).allows(0));
    }
}

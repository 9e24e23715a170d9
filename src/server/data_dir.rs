//! Creates the data directory and locks it against other processes.

use std::fs::{DirBuilder, File, OpenOptions, Permissions, TryLockError};
use std::io::{ErrorKind, Read, Seek, Write};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use anyhow::{Context, Result, bail};
use rustix::fs::Mode;
use rustix::process::umask;

/// The name of the lock file, which contains the PID of its holder.
pub(crate) const LOCK_FILE: &str = "LOCK";
/// The subdirectory for the temporary files of SQL queries.
pub(crate) const SPILL_DIRECTORY: &str = "sql-spill";
/// The subdirectories in which the roles store data.
pub(crate) const SUBDIRECTORIES: [&str; 3] = ["store", "querier", "metadata"];
/// The mode of a new data directory.
const DIR_MODE: u32 = 0o700;
/// The permission bits of users other than the owner and the group.
const OTHERS_MODE: u32 = 0o007;

/// Guard that excludes other processes from a data directory until it is dropped.
#[derive(Debug)]
pub(crate) struct DataDirLock {
    _file: File,
}

/// Creates the directory and locks it. The lock is released when the process exits, even after a crash.
///
/// Also makes the stored data inaccessible to other users, which changes the umask of the process.
pub(crate) fn lock(dir: &Path) -> Result<DataDirLock> {
    let display_path = dir.display();
    create(dir).with_context(|| error_with_hint(dir, "cannot create"))?;
    deny_others(dir);

    let path = dir.join(LOCK_FILE);
    let opened = OpenOptions::new().create(true).truncate(false).read(true).write(true).open(&path);
    let mut file = opened.map_err(|error| match error.kind() {
        ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem => {
            anyhow::anyhow!(
                "data directory {display_path} is not writable ({error}); choose another one with --data-dir"
            )
        }
        ErrorKind::StorageFull => {
            anyhow::anyhow!(
                "the disk of data directory {display_path} is full; free space or choose another --data-dir"
            )
        }
        _ => anyhow::anyhow!("data directory {display_path}: {error}"),
    })?;

    match file.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            let mut holder = String::new();
            let _ = file.read_to_string(&mut holder);
            let holder = holder.trim();
            let owner =
                if holder.is_empty() { "another process".to_owned() } else { format!("process {holder}") };
            bail!(
                "data directory {display_path} is in use by {owner}; stop that process or choose \
                 another directory with --data-dir"
            );
        }
        Err(TryLockError::Error(error)) => {
            return Err(error).with_context(|| format!("cannot lock data directory {display_path}"));
        }
    }

    // The PID is only informational, so a failure to write it is ignored.
    let _ =
        file.set_len(0).and_then(|()| file.rewind()).and_then(|()| write!(file, "{}", std::process::id()));
    Ok(DataDirLock { _file: file })
}

/// Creates the directory if it is missing. Missing parents get the default mode.
fn create(dir: &Path) -> std::io::Result<()> {
    if let Some(parent) = dir.parent() {
        std::fs::create_dir_all(parent)?;
    }
    DirBuilder::new().recursive(true).mode(DIR_MODE).create(dir)
}

/// Removes the permissions of other users from existing subdirectories and from all files that this process
/// creates.
///
/// The mode of `dir` itself stays: it may be a mount point that belongs to root, or have other uses. Group
/// permissions and the setgid bit stay because Kubernetes' `fsGroup` relies on them.
fn deny_others(dir: &Path) {
    let previous = umask(Mode::RWXO);
    umask(previous | Mode::RWXO);
    for path in SUBDIRECTORIES.map(|name| dir.join(name)) {
        let Ok(metadata) = path.metadata() else { continue };
        let mode = metadata.permissions().mode();
        if mode & OTHERS_MODE != 0
            && let Err(error) = std::fs::set_permissions(&path, Permissions::from_mode(mode & !OTHERS_MODE))
        {
            tracing::warn!(path = %path.display(), %error, "cannot restrict access to stored data; run chmod o-rwx on it");
        }
    }
}

/// Returns the PID of the process that holds the lock on `dir`, if any.
pub(crate) fn lock_holder(dir: &Path) -> Option<i32> {
    let mut file = File::open(dir.join(LOCK_FILE)).ok()?;
    if !matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        return None;
    }
    let mut holder = String::new();
    file.read_to_string(&mut holder).ok()?;
    holder.trim().parse().ok()
}

fn error_with_hint(dir: &Path, action: &str) -> String {
    format!("{action} data directory {}; choose another one with --data-dir", dir.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o7777
    }

    #[test]
    fn new_directory_and_files_are_private() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("nested/data");
        let _lock = lock(&dir).unwrap();
        assert_eq!(mode(&dir) & 0o777, DIR_MODE);
        assert_eq!(mode(&dir.join(LOCK_FILE)) & OTHERS_MODE, 0);
    }

    #[test]
    fn existing_data_becomes_private_and_keeps_its_group_permissions() {
        let volume = tempfile::tempdir().unwrap();
        let store = volume.path().join("store");
        std::fs::create_dir(&store).unwrap();
        for path in [volume.path(), store.as_path()] {
            std::fs::set_permissions(path, Permissions::from_mode(0o2775)).unwrap();
        }
        let _lock = lock(volume.path()).unwrap();
        assert_eq!((mode(volume.path()), mode(&store)), (0o2775, 0o2770));
    }
}

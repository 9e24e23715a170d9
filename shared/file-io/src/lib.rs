//! Small files: atomic, durable replacement and size-limited reads. The caller defines the contents.

pub mod disk_full;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

/// Replaces a file atomically and durably: after a crash, it has either the old or the new contents. The
/// caller must not replace the same file concurrently, because the contents are staged in `<path>.new`.
///
/// # Errors
/// If the directory is missing, the disk is full or I/O fails. The old file then stays in place, unless the
/// final directory sync failed, in which case either version may survive a crash.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    stage_and_rename(path, bytes).inspect_err(disk_full::observe)
}

fn stage_and_rename(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut staged = path.as_os_str().to_owned();
    staged.push(".new");
    let mut file = File::create(&staged)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&staged, path)?;
    // The rename is durable only after the directory is synced.
    let dir = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(dir)?.sync_all()
}

/// Reads an entire file of at most `max_bytes`.
///
/// # Errors
/// If the file cannot be read or is too large. The message includes the path.
pub fn read_limited(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    File::open(path)
        .and_then(|file| read_to_end_limited(file, max_bytes))
        .map_err(|error| io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display())))
}

/// Reads all of `reader`, which may contain at most `max_bytes`.
///
/// # Errors
/// If reading fails or the input is too large.
pub fn read_to_end_limited(reader: impl Read, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(max_bytes + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("file exceeds the size limit of {max_bytes} bytes")));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replace_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("map.json");
        for bytes in [&b"a long text"[..], b"short", b""] {
            replace(&path, bytes).unwrap();
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn ignores_temporary_file_left_by_crash() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("identity");
        replace(&path, b"former").unwrap();
        // Simulate a crash before the rename.
        fs::write(dir.path().join("identity.new"), b"longer than what comes").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"former");
        replace(&path, b"next").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"next");
    }

    #[test]
    fn failure_keeps_old_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("floor");
        replace(&path, b"former").unwrap();
        fs::create_dir(dir.path().join("floor.new")).unwrap();
        assert!(replace(&path, b"next").is_err());
        assert_eq!(fs::read(&path).unwrap(), b"former");
    }
}

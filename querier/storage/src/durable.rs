//! Atomic replacement of small files in the data directory.

use std::path::Path;

use crate::Error;

/// Replaces a file durably and atomically. After a crash, the file has either its old or its new content.
///
/// # Errors
/// [`Error::Io`] if the disk is full or fails.
pub(crate) fn replace(dir: &Path, name: &str, bytes: &[u8]) -> Result<(), Error> {
    let path = dir.join(name);
    tricord_file_io::replace(&path, bytes).map_err(|error| Error::io("write", &path, &error))
}

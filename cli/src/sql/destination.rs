//! Writes a result to stdout, or to a file that appears only when it is complete.

use std::fs::{File, Permissions};
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tempfile::NamedTempFile;

use crate::table;

/// The destination of a result.
pub(super) enum Destination {
    Stdout,
    /// A device or a named pipe, which must not be replaced.
    Device(File),
    /// A temporary file, which is deleted on drop, and the path that it replaces at the end.
    File(NamedTempFile, PathBuf),
}

impl Destination {
    pub(super) fn create(path: &Path) -> Result<Self> {
        let existing = path.metadata().ok();
        if existing.as_ref().is_some_and(|metadata| !metadata.is_file()) {
            return Ok(Self::Device(File::options().write(true).open(path)?));
        }
        // Replace the target of a symbolic link instead of the link.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let permissions = existing.map_or(Permissions::from_mode(0o666), |metadata| metadata.permissions());
        let directory = path.parent().context("not a file name")?;
        let file = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
        Ok(Self::File(file, path))
    }

    /// Appends bytes. Returns false if the reader of stdout has closed the pipe.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<bool> {
        let written = match self {
            Self::Stdout => return table::try_write(bytes),
            Self::Device(file) => file.write_all(bytes),
            Self::File(file, _) => file.write_all(bytes),
        };
        written.map(|()| true).context("cannot write to --output")
    }

    pub(super) fn finish(self) -> Result<()> {
        if let Self::File(file, path) = self {
            let saved =
                file.as_file().sync_all().and_then(|()| file.persist(&path).map_err(|error| error.error));
            saved.with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(())
    }
}

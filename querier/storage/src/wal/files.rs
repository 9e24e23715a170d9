//! The file system interface of the WAL. Tests replace it to simulate the loss of unsynced data.

use std::fs::{File, OpenOptions};
use std::io::{Cursor, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::Error;

/// Reads from an open file, given an offset and a length.
pub type ReadAtFn<'a> = Box<dyn Fn(u64, usize) -> Result<Vec<u8>, Error> + 'a>;

/// The file system operations that the WAL needs.
pub trait WalFileSystem: Send + Sync {
    /// Creates a directory durably.
    fn create_dir(&self, dir: &Path) -> Result<(), Error>;
    /// Lists the files in a directory.
    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, Error>;
    /// Creates an empty file.
    fn create(&self, path: &Path) -> Result<Box<dyn WalFile>, Error>;
    /// Opens a file to append at offset `len`. Nothing is changed on disk.
    fn open_at(&self, path: &Path, len: u64) -> Result<Box<dyn WalFile>, Error>;
    /// Reads an entire file.
    fn read(&self, path: &Path) -> Result<Vec<u8>, Error>;
    /// Reads `len` bytes at `offset`.
    fn read_at(&self, path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, Error>;
    /// Opens a file for sequential reading.
    fn stream(&self, path: &Path) -> Result<Box<dyn Read>, Error> {
        Ok(Box::new(Cursor::new(self.read(path)?)))
    }
    /// Opens a file for repeated random access.
    fn reader(&self, path: &Path) -> Result<ReadAtFn<'_>, Error> {
        let path = path.to_owned();
        Ok(Box::new(move |offset, len| self.read_at(&path, offset, len)))
    }
    /// Removes a file.
    fn remove(&self, path: &Path) -> Result<(), Error>;
    /// Syncs a directory, which makes its entries durable.
    fn sync_dir(&self, dir: &Path) -> Result<(), Error>;
}

/// A file that is open for appending.
pub trait WalFile: Send {
    /// Appends bytes.
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error>;
    /// Makes everything appended durable.
    fn sync(&mut self) -> Result<(), Error>;
    /// Removes everything after `len` bytes. The new length is durable after the next sync.
    fn truncate(&mut self, len: u64) -> Result<(), Error>;
    /// Durably removes any preallocated zeros after the appended data.
    fn finish(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

/// The operating system's file system.
pub struct OsFileSystem;

/// Zeros that are written ahead of the appended data. Overwriting them changes neither the file length nor
/// the block allocation, which halves the fsync time.
static PREALLOCATION_ZEROS: [u8; 512 << 10] = [0; 512 << 10];
/// Appends larger than this do not preallocate. Updating file metadata is only a small part of their fsync
/// time, so writing the zeros would cost more than it saves.
const MAX_PREALLOCATING_APPEND_BYTES: usize = 96 << 10;

struct OsFile {
    file: File,
    path: PathBuf,
    /// The end of the appended data.
    len: u64,
    /// The end of the preallocated zeros.
    preallocated_len: u64,
}

/// Wraps the error of a write, which stops the WAL until the process restarts.
fn write_error(operation: &str, path: &Path, error: &std::io::Error) -> Error {
    tricord_file_io::disk_full::observe(error);
    Error::io(operation, path, error)
}

impl WalFileSystem for OsFileSystem {
    fn create_dir(&self, dir: &Path) -> Result<(), Error> {
        std::fs::create_dir_all(dir).map_err(|error| write_error("create directory", dir, &error))?;
        dir.parent().map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, Error> {
        let list_error = |error: std::io::Error| Error::io("list", dir, &error);
        let entries = std::fs::read_dir(dir).map_err(list_error)?;
        entries.map(|entry| entry.map(|entry| entry.path()).map_err(list_error)).collect()
    }

    fn create(&self, path: &Path) -> Result<Box<dyn WalFile>, Error> {
        let file = OpenOptions::new().write(true).create_new(true).open(path);
        let file = file.map_err(|error| write_error("create", path, &error))?;
        Ok(Box::new(OsFile { file, path: path.to_owned(), len: 0, preallocated_len: 0 }))
    }

    fn open_at(&self, path: &Path, len: u64) -> Result<Box<dyn WalFile>, Error> {
        let file = OpenOptions::new().write(true).open(path);
        let file = file.map_err(|error| Error::io("open", path, &error))?;
        Ok(Box::new(OsFile { file, path: path.to_owned(), len, preallocated_len: len }))
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, Error> {
        std::fs::read(path).map_err(|error| Error::io("read", path, &error))
    }

    fn stream(&self, path: &Path) -> Result<Box<dyn Read>, Error> {
        Ok(Box::new(File::open(path).map_err(|error| Error::io("read", path, &error))?))
    }

    fn read_at(&self, path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, Error> {
        self.reader(path)?(offset, len)
    }

    fn reader(&self, path: &Path) -> Result<ReadAtFn<'_>, Error> {
        let file = File::open(path).map_err(|error| Error::io("read", path, &error))?;
        let path = path.to_owned();
        Ok(Box::new(move |offset, len| {
            let mut bytes = vec![0; len];
            file.read_exact_at(&mut bytes, offset).map_err(|error| Error::io("read", &path, &error))?;
            Ok(bytes)
        }))
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        std::fs::remove_file(path).map_err(|error| Error::io("remove", path, &error))
    }

    fn sync_dir(&self, dir: &Path) -> Result<(), Error> {
        let dir = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        let synced = File::open(dir).and_then(|file| file.sync_all());
        synced.map_err(|error| write_error("sync directory", dir, &error))
    }
}

impl WalFile for OsFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_all_at(bytes, self.len).map_err(|error| write_error("write", &self.path, &error))?;
        let is_first = self.len == 0;
        self.len += bytes.len() as u64;
        if self.len > self.preallocated_len && bytes.len() <= MAX_PREALLOCATING_APPEND_BYTES && !is_first {
            // Ignore errors: a disk without space for the zeros may still have space for the next entries.
            let _ = self.file.write_all_at(&PREALLOCATION_ZEROS, self.len);
            self.preallocated_len = self.len + PREALLOCATION_ZEROS.len() as u64;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.file.sync_data().map_err(|error| write_error("sync", &self.path, &error))
    }

    fn truncate(&mut self, len: u64) -> Result<(), Error> {
        self.file.set_len(len).map_err(|error| write_error("truncate", &self.path, &error))?;
        (self.len, self.preallocated_len) = (len, len);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Error> {
        if self.preallocated_len > self.len {
            self.truncate(self.len)?;
            self.sync()?;
        }
        Ok(())
    }
}

//! The file system as the log uses it, so that a test can take away what was not synced.

use std::fs::{File, OpenOptions};
use std::io::{Cursor, Read};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::Error;

/// Reads so many bytes at an offset.
pub type ReadAt<'a> = Box<dyn Fn(u64, usize) -> Result<Vec<u8>, Error> + 'a>;

/// A directory of files that only grow.
pub trait Files: Send + Sync {
    /// Makes a directory, durably.
    fn create_dir(&self, dir: &Path) -> Result<(), Error>;
    /// The files of a directory.
    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, Error>;
    /// Makes an empty file.
    fn create(&self, path: &Path) -> Result<Box<dyn LogFile>, Error>;
    /// Opens a file to append at offset `len`. Nothing is changed on disk.
    fn open_at(&self, path: &Path, len: u64) -> Result<Box<dyn LogFile>, Error>;
    /// All bytes of a file.
    fn read(&self, path: &Path) -> Result<Vec<u8>, Error>;
    /// Some bytes of a file.
    fn read_at(&self, path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, Error>;
    /// Opens a file to read it from its beginning.
    fn stream(&self, path: &Path) -> Result<Box<dyn Read>, Error> {
        Ok(Box::new(Cursor::new(self.read(path)?)))
    }
    /// Opens a file to read many parts of it.
    fn reader(&self, path: &Path) -> Result<ReadAt<'_>, Error> {
        let path = path.to_owned();
        Ok(Box::new(move |offset, len| self.read_at(&path, offset, len)))
    }
    /// Removes a file.
    fn remove(&self, path: &Path) -> Result<(), Error>;
    /// Makes the directory's list of files durable.
    fn sync_dir(&self, dir: &Path) -> Result<(), Error>;
}

/// A file that is appended to.
pub trait LogFile: Send {
    /// Appends bytes.
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error>;
    /// Makes everything appended durable.
    fn sync(&mut self) -> Result<(), Error>;
    /// Removes everything after `len` bytes. The new length is durable after the next sync.
    fn truncate(&mut self, len: u64) -> Result<(), Error>;
    /// Has the file end with what was appended and synced, durably. Until then zeros may follow.
    fn finish(&mut self) -> Result<(), Error> {
        Ok(())
    }
}

/// The real file system.
pub struct RealFiles;

/// Zeros that are written ahead at a time. A sync of bytes in their place writes neither a new length nor new blocks of the
/// file, and takes half as long.
static AHEAD: [u8; 512 << 10] = [0; 512 << 10];
/// Of larger appends that is a small part, and writing all twice would cost more.
const MAX_SMALL_BYTES: usize = 96 << 10;

struct RealFile {
    file: File,
    path: PathBuf,
    /// The end of what was appended.
    len: u64,
    /// The end of the zeros behind it.
    zeroed: u64,
}

impl Files for RealFiles {
    fn create_dir(&self, dir: &Path) -> Result<(), Error> {
        std::fs::create_dir_all(dir).map_err(|error| Error::io("make directory", dir, &error))?;
        dir.parent().map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, Error> {
        let failed = |error: std::io::Error| Error::io("list", dir, &error);
        let entries = std::fs::read_dir(dir).map_err(failed)?;
        entries.map(|entry| entry.map(|entry| entry.path()).map_err(failed)).collect()
    }

    fn create(&self, path: &Path) -> Result<Box<dyn LogFile>, Error> {
        let file = OpenOptions::new().write(true).create_new(true).open(path);
        let file = file.map_err(|error| Error::io("create", path, &error))?;
        Ok(Box::new(RealFile { file, path: path.to_owned(), len: 0, zeroed: 0 }))
    }

    fn open_at(&self, path: &Path, len: u64) -> Result<Box<dyn LogFile>, Error> {
        let file = OpenOptions::new().write(true).open(path);
        let file = file.map_err(|error| Error::io("open", path, &error))?;
        Ok(Box::new(RealFile { file, path: path.to_owned(), len, zeroed: len }))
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

    fn reader(&self, path: &Path) -> Result<ReadAt<'_>, Error> {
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
        synced.map_err(|error| Error::io("sync directory", dir, &error))
    }
}

impl LogFile for RealFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.file.write_all_at(bytes, self.len).map_err(|error| Error::io("write", &self.path, &error))?;
        let is_first = self.len == 0;
        self.len += bytes.len() as u64;
        if self.len > self.zeroed && bytes.len() <= MAX_SMALL_BYTES && !is_first {
            // A disk without room for them may have some for the next entries.
            let _ = self.file.write_all_at(&AHEAD, self.len);
            self.zeroed = self.len + AHEAD.len() as u64;
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), Error> {
        self.file.sync_data().map_err(|error| Error::io("sync", &self.path, &error))
    }

    fn truncate(&mut self, len: u64) -> Result<(), Error> {
        self.file.set_len(len).map_err(|error| Error::io("truncate", &self.path, &error))?;
        (self.len, self.zeroed) = (len, len);
        Ok(())
    }

    fn finish(&mut self) -> Result<(), Error> {
        if self.zeroed > self.len {
            self.truncate(self.len)?;
            self.sync()?;
        }
        Ok(())
    }
}

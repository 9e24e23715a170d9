//! An in-memory file system that simulates power loss, a full disk and fsync failures.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::error::Error;
use crate::wal::files::{WalFile, WalFileSystem};

/// In-memory files. A power loss discards unsynced bytes and files whose directory was not synced.
#[derive(Clone, Default)]
pub(crate) struct LossyFileSystem {
    pub(super) disk: Arc<Mutex<SimulatedDisk>>,
}

#[derive(Default)]
pub(super) struct SimulatedDisk {
    pub(super) files: BTreeMap<PathBuf, FileContents>,
    /// The paths whose directory entries are durable.
    durable_paths: BTreeSet<PathBuf>,
    is_powered_off: bool,
    /// The maximum file size in bytes.
    pub(super) max_file_bytes: Option<usize>,
    /// Every fsync fails as on Linux: the dirty bytes stay readable, but are never written.
    pub(super) fails_sync: bool,
    pub(super) fails_truncate: bool,
}

#[derive(Default)]
pub(super) struct FileContents {
    pub(super) bytes: Vec<u8>,
    pub(super) synced_len: usize,
    /// Offsets that a failed fsync left in the page cache only. They read as zeros after a power loss.
    unwritten: BTreeSet<usize>,
}

impl FileContents {
    pub(super) fn durable(bytes: Vec<u8>) -> Self {
        Self { synced_len: bytes.len(), bytes, unwritten: BTreeSet::new() }
    }
}

impl LossyFileSystem {
    /// Returns the state after a power loss, in which each file keeps its synced data and up to
    /// `unsynced_bytes` more bytes.
    pub(crate) fn simulate_power_loss(&self, unsynced_bytes: usize) -> Self {
        let mut disk = self.disk.lock();
        disk.is_powered_off = true;
        let durable_paths = disk.durable_paths.clone();
        let surviving_file = |(path, contents): (&PathBuf, &FileContents)| {
            let len = (contents.synced_len + unsynced_bytes).min(contents.bytes.len());
            let mut bytes = contents.bytes[..len].to_vec();
            contents.unwritten.range(..len).for_each(|offset| bytes[*offset] = 0);
            (path.clone(), FileContents::durable(bytes))
        };
        let files =
            disk.files.iter().filter(|(path, _)| durable_paths.contains(*path)).map(surviving_file).collect();
        Self {
            disk: Arc::new(Mutex::new(SimulatedDisk { files, durable_paths, ..SimulatedDisk::default() })),
        }
    }

    /// Corrupts a byte of the first file.
    pub(crate) fn flip_bit(&self, offset: usize) {
        let mut disk = self.disk.lock();
        let contents = disk.files.values_mut().next().unwrap();
        contents.bytes[offset] ^= 1;
    }
}

fn missing_file_error(path: &Path) -> Error {
    Error::Io(format!("no file {}", path.display()))
}

/// A file and the offset of the next append.
struct LossyFile(LossyFileSystem, PathBuf, usize);

impl WalFile for LossyFile {
    fn append(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let mut disk = self.0.disk.lock();
        if disk.is_powered_off {
            return Err(missing_file_error(&self.1));
        }
        let max_file_bytes = disk.max_file_bytes.unwrap_or(usize::MAX);
        let file = disk.files.get_mut(&self.1).ok_or_else(|| missing_file_error(&self.1))?;
        let (fitting, rest) = bytes.split_at(bytes.len().min(max_file_bytes - self.2));
        let written = self.2..self.2 + fitting.len();
        file.bytes.resize(file.bytes.len().max(written.end), 0);
        file.bytes[written.clone()].copy_from_slice(fitting);
        file.unwritten.retain(|offset| !written.contains(offset));
        self.2 = written.end;
        if rest.is_empty() { Ok(()) } else { Err(Error::Io("the disk is full".to_owned())) }
    }

    fn sync(&mut self) -> Result<(), Error> {
        let mut disk = self.0.disk.lock();
        if disk.is_powered_off {
            return Err(missing_file_error(&self.1));
        }
        let fails = disk.fails_sync;
        let contents = disk.files.get_mut(&self.1).ok_or_else(|| missing_file_error(&self.1))?;
        let dirty = std::mem::replace(&mut contents.synced_len, contents.bytes.len())..contents.bytes.len();
        if fails {
            contents.unwritten.extend(dirty);
            return Err(Error::Io("fsync failed".to_owned()));
        }
        Ok(())
    }

    fn truncate(&mut self, len: u64) -> Result<(), Error> {
        let mut disk = self.0.disk.lock();
        if disk.is_powered_off || disk.fails_truncate {
            return Err(missing_file_error(&self.1));
        }
        let contents = disk.files.get_mut(&self.1).ok_or_else(|| missing_file_error(&self.1))?;
        self.2 = len as usize;
        contents.bytes.truncate(self.2);
        contents.synced_len = contents.synced_len.min(self.2);
        contents.unwritten.retain(|offset| *offset < self.2);
        Ok(())
    }
}

impl WalFileSystem for LossyFileSystem {
    fn create_dir(&self, _: &Path) -> Result<(), Error> {
        Ok(())
    }

    fn list(&self, _: &Path) -> Result<Vec<PathBuf>, Error> {
        Ok(self.disk.lock().files.keys().cloned().collect())
    }

    fn create(&self, path: &Path) -> Result<Box<dyn WalFile>, Error> {
        self.disk.lock().files.insert(path.to_owned(), FileContents::default());
        Ok(Box::new(LossyFile(self.clone(), path.to_owned(), 0)))
    }

    fn open_at(&self, path: &Path, len: u64) -> Result<Box<dyn WalFile>, Error> {
        Ok(Box::new(LossyFile(self.clone(), path.to_owned(), len as usize)))
    }

    fn read(&self, path: &Path) -> Result<Vec<u8>, Error> {
        Ok(self.disk.lock().files.get(path).ok_or_else(|| missing_file_error(path))?.bytes.clone())
    }

    fn read_at(&self, path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, Error> {
        let bytes = self.read(path)?;
        bytes
            .get(offset as usize..offset as usize + len)
            .map(<[u8]>::to_vec)
            .ok_or_else(|| missing_file_error(path))
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        let mut disk = self.disk.lock();
        disk.files.remove(path);
        disk.durable_paths.remove(path);
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> Result<(), Error> {
        let mut disk = self.disk.lock();
        let names = disk.files.keys().cloned().collect();
        disk.durable_paths = names;
        Ok(())
    }
}

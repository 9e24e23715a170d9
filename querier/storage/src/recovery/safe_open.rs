//! Opens RocksDB without silently or permanently losing data that the ledger lists.
//!
//! A plain open would create an empty database if `CURRENT` is missing, and would delete SST files that
//! RocksDB's file list does not contain.

use std::path::{Path, PathBuf};

use tricord_rocks::{RocksDb, RocksOptions};

use super::lost_files::LostFiles;
use crate::ledger::Ledger;
use crate::manifest::StoredManifest;
use crate::{Error, StoreConfig, keys};

/// The directory that preserves corrupt or unlisted SST files for manual recovery.
pub(crate) const LOST_DIR: &str = "lost";

/// Returns the RocksDB options of a store.
pub(crate) fn options(config: &StoreConfig, create: bool) -> RocksOptions {
    let defaults = RocksOptions::default();
    RocksOptions {
        families: keys::FAMILIES.to_vec(),
        small_file_families: &[keys::STATE],
        file_prefix_bytes: &[(keys::INDEX, keys::GENERATION_BYTES), (keys::DATA, keys::GENERATION_BYTES)],
        block_cache_bytes: config.block_cache_bytes,
        // The block cache follows the memory limit. Only state rows pass through the write buffers.
        write_buffer_bytes: (config.block_cache_bytes / 2).clamp(4 << 20, defaults.write_buffer_bytes),
        create,
        tolerate_corruption: true,
        ..defaults
    }
}

/// Opens the database of a store, and also returns the level 0 files that had to be dropped. The database
/// must not be open elsewhere.
///
/// # Errors
/// [`Error::Corrupt`] or [`Error::Rocks`] if RocksDB's WAL or file list is corrupt. Nothing is changed in
/// that case.
pub(crate) fn open(config: &StoreConfig, ledger: &Ledger) -> Result<(RocksDb, LostFiles), Error> {
    let dir = directory(&config.dir);
    if tricord_rocks::is_new_database(&dir)? {
        if !ledger.shards.is_empty() {
            return Err(Error::corrupt(format!(
                "RocksDB database in {} is missing; restore the directory, or give this node a new data \
                 directory so that it resyncs its shards",
                dir.display()
            )));
        }
        return Ok((RocksDb::open(&dir, &options(config, true))?, LostFiles::default()));
    }
    tricord_rocks::verify_logs(&dir)?;
    let lost = LostFiles::unlist(config, &dir)?;
    if !ledger.shards.is_empty() {
        quarantine_unlisted_files(config, &dir, ledger)?;
    }
    Ok((RocksDb::open(&dir, &options(config, false))?, lost))
}

/// Returns the RocksDB directory of a store.
pub(crate) fn directory(store: &Path) -> PathBuf {
    store.join("rocks")
}

fn list_file_names(dir: &Path) -> Result<Vec<String>, Error> {
    let io_error = |error: std::io::Error| Error::io("list", dir, &error);
    let entries = std::fs::read_dir(dir).map_err(io_error)?;
    entries.map(|entry| Ok(entry.map_err(io_error)?.file_name().to_string_lossy().into_owned())).collect()
}

/// If any generation is missing, moves the SST files that RocksDB does not list to [`LOST_DIR`], because they
/// may hold the missing data.
fn quarantine_unlisted_files(config: &StoreConfig, dir: &Path, ledger: &Ledger) -> Result<(), Error> {
    let rocks = RocksDb::open_read_only(dir, &options(config, false))?;
    let manifest = StoredManifest::read(&rocks, config.window_ms, &ledger.generations())?;
    if ledger.missing_generations(&manifest).is_empty() {
        return Ok(());
    }
    let listed = rocks.file_names()?;
    drop(rocks);
    let lost_dir = config.dir.join(LOST_DIR);
    for name in
        list_file_names(dir)?.into_iter().filter(|name| name.ends_with(".sst") && !listed.contains(name))
    {
        let moved = std::fs::create_dir_all(&lost_dir)
            .and_then(|()| std::fs::rename(dir.join(&name), lost_dir.join(&name)));
        moved.map_err(|error| Error::io("quarantine", &dir.join(&name), &error))?;
        tracing::warn!(file = name, to = %lost_dir.display(), "quarantined SST file that is not in RocksDB's file list");
    }
    Ok(())
}

/// Hard-links a corrupt file into `lost_dir`, if the file exists. Failures are only logged.
pub(crate) fn quarantine_file(path: &Path, lost_dir: &Path) {
    let Some(name) = path.file_name().filter(|_| path.exists()) else { return };
    let linked =
        std::fs::create_dir_all(lost_dir).and_then(|()| std::fs::hard_link(path, lost_dir.join(name)));
    if let Err(error) = linked
        && error.kind() != std::io::ErrorKind::AlreadyExists
    {
        tracing::warn!(path = %path.display(), %error, "cannot quarantine corrupt file");
    }
}

//! Opens RocksDB without silently or permanently losing data that the ledger lists.
//!
//! A plain open would create an empty database if `CURRENT` is missing, and would delete SST files that
//! RocksDB's file list does not contain.

use std::path::{Path, PathBuf};

use tricord_rocks::{Options, Rocks};

use super::lost_files::LostFiles;
use super::manifest_copy::ManifestCopy;
use crate::window::keys;
use crate::window::manifest::Manifest;
use crate::{Error, StoreConfig};

/// The directory that preserves corrupt or unlisted SST files for manual recovery.
pub(crate) const LOST: &str = "lost";

/// Returns the RocksDB options of a store.
pub(crate) fn options(config: &StoreConfig, create: bool) -> Options {
    Options {
        families: keys::FAMILIES.to_vec(),
        small_files: &[keys::STATE],
        block_cache_bytes: config.block_cache_bytes,
        create,
        tolerant: true,
        ..Options::default()
    }
}

/// Opens the database of a store, and also returns the level 0 files that had to be dropped. The database
/// must not be open elsewhere.
///
/// # Errors
/// [`Error::Corrupt`] or [`Error::Rocks`] if RocksDB's WAL or file list is corrupt. Nothing is changed in
/// that case.
pub(crate) fn open(config: &StoreConfig, manifest_copy: &ManifestCopy) -> Result<(Rocks, LostFiles), Error> {
    let dir = directory(&config.dir);
    if tricord_rocks::is_new(&dir)? {
        if !manifest_copy.shards.is_empty() {
            return Err(Error::corrupt(format!(
                "{} holds no database, and there was one: restore the directory, or give this node a new data directory \
                 so that its shards are copied again",
                dir.display()
            )));
        }
        return Ok((Rocks::open(&dir, &options(config, true))?, LostFiles::default()));
    }
    tricord_rocks::verify_logs(&dir)?;
    let lost = LostFiles::unlist(config, &dir)?;
    if !manifest_copy.shards.is_empty() {
        save_what_is_not_listed(config, &dir, manifest_copy)?;
    }
    Ok((Rocks::open(&dir, &options(config, false))?, lost))
}

/// Returns the RocksDB directory of a store.
pub(crate) fn directory(store: &Path) -> PathBuf {
    store.join("rocks")
}

fn names(dir: &Path) -> Result<Vec<String>, Error> {
    let failed = |error: std::io::Error| Error::io("list", dir, &error);
    let entries = std::fs::read_dir(dir).map_err(failed)?;
    entries.map(|entry| Ok(entry.map_err(failed)?.file_name().to_string_lossy().into_owned())).collect()
}

/// If any generation is missing, moves the SST files that RocksDB does not list to [`LOST_DIR`], because they
/// may hold the missing data.
fn save_what_is_not_listed(
    config: &StoreConfig,
    dir: &Path,
    manifest_copy: &ManifestCopy,
) -> Result<(), Error> {
    let rocks = Rocks::open_read_only(dir, &options(config, false))?;
    let manifest = Manifest::read(&rocks, config.window_ms, &manifest_copy.generations())?;
    if manifest_copy.missing(&manifest).is_empty() {
        return Ok(());
    }
    let listed = rocks.file_names()?;
    drop(rocks);
    let lost = config.dir.join(LOST);
    for name in names(dir)?.into_iter().filter(|name| name.ends_with(".sst") && !listed.contains(name)) {
        let moved =
            std::fs::create_dir_all(&lost).and_then(|()| std::fs::rename(dir.join(&name), lost.join(&name)));
        moved.map_err(|error| Error::io("move away", &dir.join(&name), &error))?;
        tracing::warn!(file = name, to = %lost.display(), "a sorted file that RocksDB does not know is kept aside");
    }
    Ok(())
}

/// Hard-links a corrupt file into `lost_dir`, if the file exists. Failures are only logged.
pub(crate) fn keep_aside(path: &Path, lost: &Path) {
    let Some(name) = path.file_name().filter(|_| path.exists()) else { return };
    let kept = std::fs::create_dir_all(lost).and_then(|()| std::fs::hard_link(path, lost.join(name)));
    if let Err(error) = kept
        && error.kind() != std::io::ErrorKind::AlreadyExists
    {
        tracing::warn!(path = %path.display(), %error, "a damaged file cannot be kept aside");
    }
}

//! The `FORMAT` file, which records the format version and window length of a data directory.

use std::path::Path;

use crate::format::{CURRENT_FORMAT, OLDEST_FORMAT, PREVIOUS_FORMAT};
use crate::ledger::Ledger;
use crate::recovery::safe_open;
use crate::{Error, StoreConfig, durable, wal};

const FILE_NAME: &str = "FORMAT";

/// Returns a directory's format version and window length in milliseconds, or `None` if it has no `FORMAT`
/// file.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::NewerFormat`], [`Error::Invalid`] if the format is too old, or [`Error::Io`].
pub(crate) fn read(dir: &Path) -> Result<Option<(u32, i64)>, Error> {
    let path = dir.join(FILE_NAME);
    let corrupt = || Error::corrupt(format!("{} is not a valid format file", path.display()));
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => return Err(corrupt()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", &path, &error)),
    };
    let field = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.and_then(|value| value.trim().parse::<i64>().ok())
    };
    let version = u32::try_from(field("format").ok_or_else(corrupt)?).map_err(|_| corrupt())?;
    if version > CURRENT_FORMAT {
        return Err(Error::NewerFormat { found: version, supported: CURRENT_FORMAT });
    }
    if version < OLDEST_FORMAT {
        return Err(Error::Invalid(format!(
            "{} has data format {version}, which no release has written; the oldest supported format is \
             {OLDEST_FORMAT}; give this node a new data directory",
            dir.display()
        )));
    }
    Ok(Some((version, field("window_ms").ok_or_else(corrupt)?)))
}

/// Checks the directory's `FORMAT` file against `config`, or creates the file if the directory is new.
/// Returns the format version.
///
/// # Errors
/// Same as [`read`], and [`Error::Invalid`] if the directory has a different window length.
pub(crate) fn check_or_initialize(config: &StoreConfig) -> Result<u32, Error> {
    let Some((version, window_ms)) = read(&config.dir)? else { return initialize(config) };
    if window_ms != config.window_ms {
        return Err(Error::Invalid(format!(
            "{} was created with windows of {window_ms} ms, which cannot be changed to {} ms",
            config.dir.display(),
            config.window_ms
        )));
    }
    Ok(version)
}

/// Returns whether the directory has never held a store: it has no database, no WAL, and no ledger that lists
/// shards.
fn is_new(dir: &Path) -> Result<bool, Error> {
    if safe_open::directory(dir).join("CURRENT").exists() {
        return Ok(false);
    }

    let wal_dir = wal::directory(dir);
    match std::fs::read_dir(&wal_dir) {
        Ok(mut files) => {
            if files.next().is_some() {
                return Ok(false);
            }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(Error::io("list", &wal_dir, &error)),
    }

    match Ledger::read(dir) {
        Ok(ledger) => Ok(ledger.is_none_or(|ledger| ledger.shards.is_empty())),
        // An interrupted first start leaves an intact ledger, so a corrupt ledger implies an earlier store.
        Err(error) if error.is_corruption() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes an empty ledger and the `FORMAT` file to a new directory. Fails if the directory already holds a
/// store. It gets the previous format, because the node may join a cluster whose upgrade is not finalized.
fn initialize(config: &StoreConfig) -> Result<u32, Error> {
    if !is_new(&config.dir)? {
        let window_ms = config.window_ms;
        return Err(Error::corrupt(format!(
            "{} is missing from an existing store; it should contain the lines format={PREVIOUS_FORMAT} \
             and window_ms={window_ms}, unless a different window length was configured; restore it \
             along with any other missing files, or give this node a new data directory so that its \
             shards are resynced",
            config.dir.join(FILE_NAME).display()
        )));
    }
    // A directory without a database has no shards, so its ledger is empty.
    Ledger::default().write(&config.dir)?;
    write(config, PREVIOUS_FORMAT)?;
    Ok(PREVIOUS_FORMAT)
}

/// Durably replaces the `FORMAT` file.
pub(crate) fn write(config: &StoreConfig, version: u32) -> Result<(), Error> {
    let text = format!("format={version}\nwindow_ms={}\n", config.window_ms);
    durable::replace(&config.dir, FILE_NAME, text.as_bytes())
}

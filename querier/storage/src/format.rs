//! The `FORMAT` file, which records the format version and window length of a data directory.

use std::path::Path;

use crate::recovery::guard;
use crate::recovery::manifest_copy::ManifestCopy;
use crate::{Error, StoreConfig, durable, wal};

/// The format version that this release writes.
pub(crate) const FORMAT: u32 = 6;
/// The first format that supports log records.
pub const LOGS_SINCE: u32 = 5;
/// The first format that supports trace sampling entries.
pub const SAMPLES_SINCE: u32 = 5;
/// The first format that stores spans in columns.
pub(crate) const SPAN_COLUMNS_SINCE: u32 = 5;
/// The first format that supports dense columns in compacted windows.
pub const DENSE_SINCE: u32 = 6;
/// The first format that has a ledger.
pub(crate) const MANIFEST_COPY_SINCE: u32 = 3;
const FILE: &str = "FORMAT";

/// Returns a directory's format version and window length in milliseconds, or `None` if it has no `FORMAT`
/// file.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::NewerFormat`] or [`Error::Io`].
pub(crate) fn read(dir: &Path) -> Result<Option<(u32, i64)>, Error> {
    let path = dir.join(FILE);
    let damaged = || Error::corrupt(format!("{} does not say what format the directory has", path.display()));
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::InvalidData => return Err(damaged()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io("read", &path, &error)),
    };
    let field = |name: &str| {
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.and_then(|value| value.trim().parse::<i64>().ok())
    };
    let found = u32::try_from(field("format").ok_or_else(damaged)?).map_err(|_| damaged())?;
    if found > FORMAT {
        return Err(Error::NewerFormat { found, known: FORMAT });
    }
    Ok(Some((found, field("window_ms").ok_or_else(damaged)?)))
}

/// Checks the directory's `FORMAT` file against `config`, or creates the file if the directory is new.
/// Returns the format version.
///
/// # Errors
/// Same as [`read`], and [`Error::Invalid`] if the directory has a different window length.
pub(crate) fn check(config: &StoreConfig) -> Result<u32, Error> {
    let Some((found, window_ms)) = read(&config.dir)? else { return begin(config) };
    if window_ms != config.window_ms {
        return Err(Error::Invalid(format!(
            "{} was made with windows of {window_ms} ms; they cannot become {} ms",
            config.dir.display(),
            config.window_ms
        )));
    }
    Ok(found)
}

/// Upgrades an older directory to the current format. Older releases cannot open it afterward.
///
/// # Errors
/// [`Error::Io`] if the file cannot be written.
pub(crate) fn raise(config: &StoreConfig, found: u32) -> Result<(), Error> {
    if found < FORMAT { write(config) } else { Ok(()) }
}

/// Returns whether the directory has never held a store: it has no database, no WAL, and no ledger that lists
/// shards.
fn is_new(dir: &Path) -> Result<bool, Error> {
    if guard::directory(dir).join("CURRENT").exists() {
        return Ok(false);
    }
    let log = wal::directory(dir);
    match std::fs::read_dir(&log) {
        Ok(mut files) => {
            if files.next().is_some() {
                return Ok(false);
            }
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(Error::io("list", &log, &error)),
    }
    match ManifestCopy::read(dir) {
        Ok(manifest_copy) => Ok(manifest_copy.is_none_or(|manifest_copy| manifest_copy.shards.is_empty())),
        // An interrupted first start leaves an intact ledger, so a corrupt ledger implies an earlier store.
        Err(error) if error.is_damage() => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes an empty ledger and the `FORMAT` file to a new directory. Fails if the directory already holds a
/// store.
fn begin(config: &StoreConfig) -> Result<u32, Error> {
    if !is_new(&config.dir)? {
        let window_ms = config.window_ms;
        return Err(Error::corrupt(format!(
            "{} is missing, and there was a store: it has the lines format={FORMAT} and window_ms={window_ms}, unless \
             another length of windows was set; restore it with whatever else is gone of the directory, or give this node \
             a new data directory so that its shards are copied again",
            config.dir.join(FILE).display()
        )));
    }
    // A directory without a database has no shards, so its ledger is empty.
    ManifestCopy::default().write(&config.dir)?;
    write(config)?;
    Ok(FORMAT)
}

fn write(config: &StoreConfig) -> Result<(), Error> {
    let text = format!("format={FORMAT}\nwindow_ms={}\n", config.window_ms);
    durable::replace(&config.dir, FILE, text.as_bytes())
}

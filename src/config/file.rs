//! Reads configuration files that can be reloaded while the process runs.

use std::hash::{BuildHasher, Hash};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
pub(crate) use tricord_config_file::{read, read_large, read_rule_file, read_rule_text, read_text};
use tricord_metadata_client::ABSENT_FILE_DIGEST;
use tricord_model::Tenant;
use xxhash_rust::xxh3::Xxh3DefaultBuilder;

/// The unparsed content of a configuration file and of the files that it references. A reload compares it to
/// detect changes.
pub trait FileContent: Clone + PartialEq + Send + 'static {
    /// The parsed form.
    type ParsedConfig: Send + 'static;
    /// Describes this kind of file in messages.
    const DESCRIPTION: &'static str;

    /// Reads the content from disk.
    fn read(path: &Path) -> Result<Self>;

    /// Parses and validates the content.
    fn parse(&self) -> Result<Self::ParsedConfig>;

    /// Fails if the content cannot replace `current` without a restart.
    fn check_reload(&self, _current: &Self) -> Result<()> {
        Ok(())
    }

    /// Returns the name of the setting and a digest of the content, if that must be equal on all processes.
    fn shared_digest(&self) -> Option<(String, u64)> {
        None
    }

    /// Formats the argument of [`Self::read`] for messages.
    fn display_path(path: &Path) -> String {
        path.display().to_string()
    }
}

/// A configuration file that has been read and validated, and can be watched for changes.
pub struct WatchedFile<C: FileContent> {
    pub(crate) path: PathBuf,
    pub(crate) content: C,
    pub(crate) parsed: C::ParsedConfig,
}

impl<C: FileContent> WatchedFile<C> {
    /// Loads the file at `path`. Returns `None` if the path is empty, which means that the setting is unset.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>> {
        if path.as_os_str().is_empty() { Ok(None) } else { Self::load(path).map(Some) }
    }

    /// Reads and validates a file.
    pub fn load(path: &Path) -> Result<Self> {
        let result = C::read(path).and_then(|content| Ok((content.parse()?, content)));
        let (parsed, content) =
            result.with_context(|| format!("{} {}", C::DESCRIPTION, C::display_path(path)))?;
        Ok(Self { path: path.to_owned(), content, parsed })
    }
}

/// Splits off the `TENANT@` prefix of a path. Without a prefix, the tenant is the default tenant.
pub(crate) fn split_tenant(path: &str) -> (Tenant, &str) {
    let prefixed = path.split_once('@').and_then(|(tenant, rest)| Some((Tenant::new(tenant).ok()?, rest)));
    prefixed.unwrap_or_else(|| (Tenant::default(), path))
}

/// Returns a hash that is the same in all processes of one version.
pub(crate) fn digest(value: impl Hash) -> u64 {
    Xxh3DefaultBuilder.hash_one(value)
}

/// Like [`digest`], for content that may be missing.
pub(crate) fn optional_digest(value: Option<impl Hash>) -> u64 {
    value.map_or(ABSENT_FILE_DIGEST, digest)
}

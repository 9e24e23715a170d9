//! Reading of configuration files that can be reloaded while the process runs.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_files::read_to_end_limited;

const MAX_BYTES: u64 = 1 << 20;
/// The limit for files with recording and alerting rules, and for their tests.
const MAX_RULE_FILE_BYTES: u64 = 16 << 20;

/// The unparsed content of a configuration file and of the files that it names. A reload compares it to
/// detect changes.
pub trait Content: Clone + PartialEq + Send + 'static {
    /// The parsed form.
    type Rules: Send + 'static;
    /// The name of this kind of file in messages.
    const NAME: &'static str;

    /// Reads the content from disk.
    fn read(path: &Path) -> Result<Self>;

    /// Parses and validates the content.
    fn rules(&self) -> Result<Self::Rules>;
}

/// A configuration file that has been read and validated.
pub struct RulesFile<C: Content> {
    pub(crate) path: PathBuf,
    pub(crate) content: C,
    pub(crate) rules: C::Rules,
}

impl<C: Content> RulesFile<C> {
    /// Loads the file that a setting names. Returns `None` if the setting is empty.
    pub(crate) fn open(path: &Path) -> Result<Option<Self>> {
        if path.as_os_str().is_empty() { Ok(None) } else { Self::load(path).map(Some) }
    }

    /// Reads and validates a file.
    pub fn load(path: &Path) -> Result<Self> {
        let read = C::read(path).and_then(|content| Ok((content.rules()?, content)));
        let (rules, content) = read.with_context(|| format!("{} {}", C::NAME, path.display()))?;
        Ok(Self { path: path.to_owned(), content, rules })
    }
}

/// Reads a small file, such as a certificate or a key.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    Ok(read_to_end_limited(File::open(path)?, MAX_BYTES)?)
}

/// Reads a small YAML file in UTF-8 or UTF-16.
pub(crate) fn read_text(path: &Path) -> Result<String> {
    Ok(tricord_yaml::decode(&read(path)?)?)
}

/// Reads a file with recording and alerting rules, or with their tests.
pub(crate) fn read_rule_file(path: &Path) -> Result<String> {
    let read = || read_rule_text(File::open(path)?);
    read().with_context(|| format!("cannot read {}", path.display()))
}

/// Like [`read_rule_file`], but from any reader.
pub(crate) fn read_rule_text(from: impl Read) -> Result<String> {
    Ok(tricord_yaml::decode(&read_to_end_limited(from, MAX_RULE_FILE_BYTES)?)?)
}

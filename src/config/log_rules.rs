//! The `--log-rules` file. The ingester parses and applies the rules.

use std::path::Path;

use anyhow::{Context, Result, bail};
use tricord_ingester::{KeySource, LogRules};

use crate::config::digest;
use crate::config::file::{self, WatchedFile};

/// The text of the log rules file, and the hash key that it references.
#[derive(Clone, PartialEq)]
pub struct LogRulesContent {
    text: String,
    key: Option<Vec<u8>>,
}

/// The `--log-rules` file.
pub type LogRulesFile = WatchedFile<LogRulesContent>;

impl file::FileContent for LogRulesContent {
    type ParsedConfig = LogRules;
    const DESCRIPTION: &'static str = "log rules";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("log_rules".to_owned(), digest((&self.text, &self.key))))
    }

    fn read(path: &Path) -> Result<Self> {
        let text = file::read_text(path)?;
        let key = match LogRules::key_source(&text)? {
            None => None,
            Some(KeySource::File(path)) => {
                let mut key = file::read(&path).with_context(|| format!("hash_key: {}", path.display()))?;
                // Trailing line breaks are not part of the key.
                key.truncate(key.iter().rposition(|byte| !b"\r\n".contains(byte)).map_or(0, |last| last + 1));
                Some(key)
            }
            Some(KeySource::Variable(name)) => match std::env::var_os(&name) {
                Some(key) => Some(key.into_encoded_bytes()),
                None => bail!("hash_key: environment variable {name:?} is not set"),
            },
        };
        Ok(Self { text, key })
    }

    fn parse(&self) -> Result<LogRules> {
        Ok(LogRules::new(&self.text, self.key.as_deref())?)
    }
}

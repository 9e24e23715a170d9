//! The `--federation` file, which `tricord_federation` parses.

use std::path::{Path, PathBuf};

use anyhow::Result;
use tricord_federation::FederationConfig;

use crate::config::digest;
use crate::config::file::{self, WatchedFile};

/// The text of the federation file, and the directory to which its paths are relative.
#[derive(Clone, PartialEq)]
pub struct FederationContent {
    text: String,
    dir: PathBuf,
}

/// The `--federation` file.
pub type FederationFile = WatchedFile<FederationContent>;

impl file::FileContent for FederationContent {
    type ParsedConfig = FederationConfig;
    const DESCRIPTION: &'static str = "federation configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("federation".to_owned(), digest(&self.text)))
    }

    fn read(path: &Path) -> Result<Self> {
        Ok(Self { text: file::read_text(path)?, dir: path.parent().map(Path::to_owned).unwrap_or_default() })
    }

    fn parse(&self) -> Result<FederationConfig> {
        Ok(FederationConfig::parse(&self.text, &self.dir)?)
    }
}

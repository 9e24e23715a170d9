//! Finds and reads the files that users pass to the server and to commands, with size limits.

pub mod glob;

use std::fs::File;
use std::io::Read;
use std::path::Path;

use anyhow::{Context, Result};
use tricord_file_io::read_to_end_limited;
use tricord_model::text::decode_text;

const MAX_FILE_BYTES: u64 = 1 << 20;
/// The size limit for recording and alerting rule files, their test files and scrape configurations.
const MAX_LARGE_FILE_BYTES: u64 = 16 << 20;

/// Reads a small file, such as a certificate or a key.
pub fn read(path: &Path) -> Result<Vec<u8>> {
    Ok(read_to_end_limited(File::open(path)?, MAX_FILE_BYTES)?)
}

/// Reads a small text file in UTF-8, or in UTF-16 with a byte order mark.
pub fn read_text(path: &Path) -> Result<String> {
    Ok(decode_text(&read(path)?)?.into_owned())
}

/// Reads a file of up to 16 MiB without decoding it.
pub fn read_large(path: &Path) -> Result<Vec<u8>> {
    Ok(read_to_end_limited(File::open(path)?, MAX_LARGE_FILE_BYTES)?)
}

/// Reads a YAML file that can be large: rules, rule tests, scrape jobs or a notification configuration.
pub fn read_rule_file(path: &Path) -> Result<String> {
    let read_file = || read_rule_text(File::open(path)?);
    read_file().with_context(|| format!("cannot read {}", path.display()))
}

/// Like [`read_rule_file`], but from any reader.
pub fn read_rule_text(reader: impl Read) -> Result<String> {
    Ok(decode_text(&read_to_end_limited(reader, MAX_LARGE_FILE_BYTES)?)?.into_owned())
}

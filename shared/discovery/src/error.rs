//! Errors in the discovery configuration.

use std::path::PathBuf;

/// An invalid or unsupported entry of `file_sd_configs` or `dns_sd_configs`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The list of files is empty.
    #[error("file_sd_configs: files must not be empty")]
    MissingFiles,
    /// A file pattern has an unknown extension or a misplaced wildcard.
    #[error(
        "file_sd_configs: {} is not supported; the file name must end in .json, .yml or .yaml, and may \
         contain one *",
        .0.display()
    )]
    UnsupportedPattern(PathBuf),
    /// The DNS record type is neither A nor AAAA.
    #[error("dns_sd_configs: type {0} is not supported; set type to A or AAAA, and set port")]
    UnsupportedRecordType(String),
    /// The list of DNS names is empty, or the port is not set.
    #[error("dns_sd_configs: names and port are required")]
    MissingNamesOrPort,
}

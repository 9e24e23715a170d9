//! Errors in the discovery configuration.

use std::path::PathBuf;

const TARGET_GROUP_EXAMPLE: &str = r#"[{"targets": ["HOST:PORT"], "labels": {"NAME": "VALUE"}}]"#;

/// An invalid or unsupported discovery setting.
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
    /// Any other invalid entry.
    #[error("{key}: {reason}")]
    InvalidEntry {
        /// The list that contains the entry, such as `dns_sd_configs`.
        key: &'static str,
        /// The problem, without secrets.
        reason: String,
    },
}

/// Rewrites a deserialization error about an unknown `*_sd_configs` key, so that it suggests an alternative
/// instead of listing every valid key. Returns `None` for other errors.
#[must_use]
pub fn describe_unsupported_mechanism(yaml_error: &str) -> Option<String> {
    let (path, rest) = yaml_error.split_once("unknown field `")?;
    let (key, rest) = rest.split_once('`').filter(|(key, _)| key.ends_with("_sd_configs"))?;
    let position = rest.rfind(" at line ").map_or("", |start| &rest[start..]);
    Some(format!(
        "{path}`{key}`{position} is not supported; provide these targets with file_sd_configs or http_sd_configs: \
         have a script write a file, or a service return JSON, in the format {TARGET_GROUP_EXAMPLE}"
    ))
}

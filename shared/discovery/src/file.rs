//! File-based discovery: target groups in JSON or YAML files.

use std::fs;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use tricord_model::HumanDuration;

use crate::error::ConfigError;
use crate::target_group::TargetGroup;

const MAX_FILE_BYTES: u64 = 1 << 20;

/// An entry of `file_sd_configs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileSdConfig {
    files: Vec<PathBuf>,
    /// Accepted for compatibility and ignored: every refresh reads the files.
    #[serde(rename = "refresh_interval")]
    _refresh_interval: Option<HumanDuration>,
}

impl FileSdConfig {
    /// Validates the file patterns and resolves them against `dir`.
    pub(crate) fn into_patterns(self, dir: &Path) -> Result<Vec<PathBuf>, ConfigError> {
        if self.files.is_empty() {
            return Err(ConfigError::MissingFiles);
        }
        let resolve = |file: PathBuf| {
            let name = file.file_name().and_then(|name| name.to_str()).unwrap_or_default();
            let has_known_extension =
                [".json", ".yml", ".yaml"].iter().any(|suffix| name.to_ascii_lowercase().ends_with(suffix));
            let wildcards = file.to_str().map_or(0, |path| path.matches('*').count());
            if !has_known_extension || wildcards > 1 || wildcards != name.matches('*').count() {
                return Err(ConfigError::UnsupportedPattern(file));
            }
            Ok(dir.join(file))
        };
        self.files.into_iter().map(resolve).collect()
    }
}

/// Returns the files that match `pattern`. A path without `*` is returned even if it does not exist, so that
/// reading it reports an error.
///
/// The `glob` crate would also interpret `?` and `[`, which are literal here.
pub(crate) fn expand_pattern(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some((prefix, suffix)) = name.split_once('*') else { return vec![pattern.to_owned()] };
    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let is_match = |name: &str| {
        name.len() >= prefix.len() + suffix.len() && name.starts_with(prefix) && name.ends_with(suffix)
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_match));
    names.map(|entry| entry.path()).collect()
}

/// Reads the target groups of a file, using blocking I/O.
pub(crate) fn read_groups(path: &Path) -> Result<Vec<TargetGroup>, String> {
    let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let text = tricord_yaml::decode(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    if text.trim().is_empty() {
        // The file may be in the middle of being rewritten.
        return Err(format!("{} is empty; write [] for an empty list of targets", path.display()));
    }
    let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let groups: Result<Vec<TargetGroup>, String> = match is_json {
        true => serde_json::from_str(&text).map_err(|error| error.to_string()),
        false => tricord_yaml::from_str(&text).map_err(|error| error.to_string()),
    };
    let mut groups = groups.map_err(|error| format!("{}: {error}", path.display()))?;
    for group in &mut groups {
        group.labels.insert("__meta_filepath".to_owned(), path.display().to_string());
    }
    Ok(groups)
}

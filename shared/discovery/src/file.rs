//! File-based discovery: target groups in JSON or YAML files.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::Deserialize;
use tricord_model::HumanDuration;
use tricord_model::text::decode_text;
use tricord_relabel::LabelSet;
use tricord_runtime::blocking;

use crate::error::ConfigError;
use crate::source::TargetPublisher;
use crate::target_group::{TargetGroup, expand_groups};

const MAX_FILE_BYTES: u64 = 16 << 20;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A file that is younger than this is always read, because a second write may leave its timestamp unchanged.
const TIMESTAMP_RESOLUTION: Duration = Duration::from_secs(2);

/// An entry of `file_sd_configs`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct FileSdConfig {
    files: Vec<PathBuf>,
    /// Accepted for compatibility and ignored: the files are checked for changes every second.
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

/// Returns the files that match `pattern`.
///
/// The `glob` crate would also interpret `?` and `[`, which are literal here.
fn expand_pattern(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some((prefix, suffix)) = name.split_once('*') else {
        // After any other error, the file may still exist, and reading it reports the error.
        let is_missing =
            fs::symlink_metadata(pattern).is_err_and(|error| error.kind() == ErrorKind::NotFound);
        return if is_missing { Vec::new() } else { vec![pattern.to_owned()] };
    };

    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let is_match = |name: &str| {
        name.len() >= prefix.len() + suffix.len() && name.starts_with(prefix) && name.ends_with(suffix)
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_match));
    names.map(|entry| entry.path()).collect()
}

/// Reads the targets of a file, using blocking I/O.
fn read_targets(path: &Path) -> Result<Vec<Arc<LabelSet>>, String> {
    let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    let text = decode_text(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;

    let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let groups: Result<Option<Vec<Option<TargetGroup>>>, String> = if is_json {
        serde_json::from_str(&text).map_err(|error| error.to_string())
    } else {
        tricord_yaml::from_str(&text).map_err(|error| error.to_string())
    };
    let groups = groups.and_then(|groups| {
        let groups: Option<Vec<TargetGroup>> = groups.into_iter().flatten().collect();
        groups.ok_or_else(|| "a target group is null".to_owned())
    });

    let name = path.display().to_string();
    groups
        .and_then(|groups| expand_groups(groups, Some(("__meta_filepath", name.as_str()))))
        .map_err(|error| format!("{name}: {error}"))
}

/// The file metadata that changes when a file is written or replaced.
#[derive(PartialEq)]
struct FileVersion {
    inode: u64,
    length: u64,
    modified: SystemTime,
    status_changed_secs: i64,
}

impl FileVersion {
    /// Returns `None` if the file is missing, or so new that its metadata does not identify its contents.
    fn read(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let modified = metadata.modified().ok()?;
        let is_settled = modified.elapsed().is_ok_and(|age| age > TIMESTAMP_RESOLUTION);
        let (inode, length, status_changed_secs) = (metadata.ino(), metadata.len(), metadata.ctime());
        is_settled.then_some(Self { inode, length, modified, status_changed_secs })
    }
}

/// The last valid contents of a file.
#[derive(Default)]
struct CachedFile {
    version: Option<FileVersion>,
    targets: Vec<Arc<LabelSet>>,
}

/// Rereads the changed files that match `pattern` and publishes all their targets, using blocking I/O.
fn refresh(pattern: &Path, files: &mut BTreeMap<PathBuf, CachedFile>, publisher: &TargetPublisher) {
    // The files that no longer match stay in `previous`, and lose their targets.
    let mut previous = std::mem::take(files);
    let mut errors = Vec::new();
    for path in expand_pattern(pattern) {
        let mut file = previous.remove(&path).unwrap_or_default();
        let version = FileVersion::read(&path);
        if version.is_none() || version != file.version {
            match read_targets(&path) {
                Ok(targets) => file = CachedFile { version, targets },
                Err(error) => errors.push(error),
            }
        }
        files.insert(path, file);
    }
    let targets = files.values().flat_map(|file| file.targets.iter().cloned()).collect();
    let error = errors.into_iter().min().map(|error| format!("file_sd_configs: {error}"));
    publisher.update(Some(targets), error);
}

/// Publishes the targets of the files that match `pattern` until the future is dropped.
pub(crate) async fn run(pattern: PathBuf, publisher: TargetPublisher) {
    let mut files = BTreeMap::new();
    let mut had_files = true;
    loop {
        let task_pattern = pattern.clone();
        let publisher = publisher.clone();
        files = blocking(move || {
            refresh(&task_pattern, &mut files, &publisher);
            files
        })
        .await;

        if had_files && files.is_empty() {
            tracing::warn!(pattern = %pattern.display(), "no file matches an entry of file_sd_configs");
        }
        had_files = !files.is_empty();

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracks_added_changed_and_removed_files() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let (publisher, mut files) = (TargetPublisher::new(), BTreeMap::new());
        let state = publisher.subscribe();
        let mut discover = || {
            refresh(&dir.path().join("am-*.json"), &mut files, &publisher);
            let state = state.borrow();
            let addresses: Vec<&str> =
                state.targets.iter().map(|labels| labels["__address__"].as_str()).collect();
            (addresses.join(" "), state.error.is_some())
        };
        write("am-a.json", r#"[{"targets": ["a:1"], "labels": {"zone": "x"}}]"#);
        write("other.json", r#"[{"targets": ["other:1"]}]"#);
        assert_eq!(discover(), ("a:1".to_owned(), false));
        let labels = Arc::clone(&state.borrow().targets[0]);
        assert!(labels["zone"] == "x" && labels["__meta_filepath"].ends_with("/am-a.json"), "{labels:?}");
        write("am-b.json", r#"[{"targets": ["b:1", "c:1"], "labels": null}]"#);
        // A partially written file keeps its previous targets.
        write("am-a.json", r#"[{"targets": ["#);
        assert_eq!(discover(), ("a:1 b:1 c:1".to_owned(), true));
        fs::remove_file(dir.path().join("am-b.json")).unwrap();
        write("am-a.json", r#"[{"targets": ["d:1"]}]"#);
        assert_eq!(discover(), ("d:1".to_owned(), false));
    }

    #[test]
    fn missing_and_empty_files_have_no_targets_and_invalid_files_keep_theirs() {
        let dir = tempfile::tempdir().unwrap();
        for (name, text, expected_addresses, is_error) in [
            ("a.json", None, "", false),
            ("a.json", Some("null"), "", false),
            ("a.json", Some(r#"[{"Targets": ["new"], "Labels": {"zone": null}}]"#), "new", false),
            ("a.json", Some(""), "old", true),
            ("a.json", Some("[null]"), "old", true),
            ("a.yml", Some(""), "", false),
            ("a.yml", Some("# No targets.\n"), "", false),
            ("a.yml", Some("---\n"), "", false),
            ("a.yml", Some("- targets:\n  labels:\n"), "", false),
            ("a.yml", Some("- \n"), "old", true),
        ] {
            let path = dir.path().join(name);
            let publisher = TargetPublisher::new();
            let state = publisher.subscribe();
            let mut files = BTreeMap::new();
            fs::write(&path, r#"[{"targets": ["old"]}]"#).unwrap();
            refresh(&path, &mut files, &publisher);

            match text {
                Some(text) => fs::write(&path, text).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            refresh(&path, &mut files, &publisher);

            let state = state.borrow();
            let addresses: String =
                state.targets.iter().map(|labels| labels["__address__"].as_str()).collect();
            assert_eq!(addresses, expected_addresses, "{name}: {text:?}");
            assert_eq!(state.error.is_some(), is_error, "{name}: {text:?}");
        }
    }
}

//! Prometheus service discovery from files and DNS.
//!
//! Embed [`FileSdConfig`] and [`DnsSdConfig`] in a configuration file, validate them into
//! [`DiscoverySources`], and call [`ServiceDiscovery::refresh`] periodically. A source that fails keeps its
//! last known targets. The caller decides what the targets are for, and applies relabeling.

mod dns;
mod error;
mod file;
mod target_group;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tokio::time::Instant;
use tricord_runtime::blocking;

use dns::DnsName;
pub use dns::DnsSdConfig;
pub use error::ConfigError;
pub use file::FileSdConfig;
pub use target_group::TargetGroup;

/// Validated file patterns and DNS names. Equal sources discover the same targets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiscoverySources {
    /// Paths, each with at most one `*` in the file name.
    files: Vec<PathBuf>,
    names: Vec<DnsName>,
}

impl DiscoverySources {
    /// Validates the configuration. File patterns are relative to `dir`.
    ///
    /// # Errors
    /// Returns the first invalid or unsupported entry.
    pub fn new(files: Vec<FileSdConfig>, dns: Vec<DnsSdConfig>, dir: &Path) -> Result<Self, ConfigError> {
        let mut sources = Self::default();
        for config in files {
            sources.files.extend(config.into_patterns(dir)?);
        }
        for config in dns {
            sources.names.extend(config.into_names()?);
        }
        Ok(sources)
    }

    /// Returns whether there is nothing to discover.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty() && self.names.is_empty()
    }
}

/// Polls [`DiscoverySources`] and caches the last successful result of each file and DNS name.
#[derive(Debug)]
pub struct ServiceDiscovery {
    sources: DiscoverySources,
    files: BTreeMap<PathBuf, DiscoveryResult>,
    /// The time and result of the last lookup, in the order of `sources.names`.
    names: Vec<(Option<Instant>, DiscoveryResult)>,
}

#[derive(Debug, Default)]
struct DiscoveryResult {
    groups: Vec<TargetGroup>,
    /// The last logged error, so that a persistent failure is logged once.
    error: Option<String>,
}

impl DiscoveryResult {
    fn update(&mut self, result: Result<Vec<TargetGroup>, String>) {
        match result {
            Ok(groups) => *self = Self { groups, error: None },
            Err(error) if self.error.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!(error, "service discovery failed; keeping the last known targets");
                self.error = Some(error);
            }
        }
    }
}

impl ServiceDiscovery {
    fn new(sources: DiscoverySources) -> Self {
        let names = sources.names.iter().map(|_| (None, DiscoveryResult::default())).collect();
        Self { sources, files: BTreeMap::new(), names }
    }

    /// Takes the discovery with equal sources out of `previous`, or creates a new one. This keeps cached
    /// targets across a configuration reload.
    #[must_use]
    pub fn reuse_or_new(sources: &DiscoverySources, previous: &mut Vec<Self>) -> Self {
        match previous.iter().position(|discovery| discovery.sources == *sources) {
            Some(index) => previous.swap_remove(index),
            None => Self::new(sources.clone()),
        }
    }

    /// Returns whether there is anything to refresh.
    #[must_use]
    pub fn has_sources(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Reads all files, resolves the DNS names whose refresh interval has passed, and returns all known
    /// targets.
    pub async fn refresh(&mut self) -> Vec<TargetGroup> {
        let patterns = self.sources.files.clone();
        let file_results = blocking(move || {
            let files = patterns.iter().flat_map(|pattern| file::expand_pattern(pattern));
            files.map(|path| (file::read_groups(&path), path)).collect::<Vec<_>>()
        });
        let file_results = file_results.await;
        // Drop the targets of files that no longer match a pattern.
        self.files.retain(|cached_path, _| file_results.iter().any(|(_, path)| path == cached_path));
        for (result, path) in file_results {
            self.files.entry(path).or_default().update(result);
        }
        for (name, (resolved_at, cached)) in self.sources.names.iter().zip(&mut self.names) {
            if resolved_at.is_none_or(|last_lookup| last_lookup.elapsed() >= name.refresh_interval) {
                cached.update(name.resolve().await);
                *resolved_at = Some(Instant::now());
            }
        }
        let results = self.files.values().chain(self.names.iter().map(|(_, cached)| cached));
        results.flat_map(|result| result.groups.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn tracks_added_changed_and_removed_files() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let sources = DiscoverySources {
            files: vec![dir.path().join("am-*.yml"), dir.path().join("one.json")],
            names: vec![],
        };
        let mut discovery = ServiceDiscovery::new(sources);
        let mut discover = async || {
            let groups = discovery.refresh().await;
            groups.into_iter().flat_map(|group| group.targets).collect::<Vec<_>>().join(" ")
        };
        write("am-a.yml", "- targets: ['a:9093']");
        write("other.yml", "- targets: ['other:9093']");
        write("one.json", "[{\"targets\": [\"j:9093\"], \"labels\": {\"zone\": \"x\"}}]");
        assert_eq!(discover().await, "a:9093 j:9093");
        write("am-b.yml", "- targets: ['b:9093', 'c:9093']");
        // A partially written file keeps its previous targets.
        write("one.json", "[{\"targets\": [");
        assert_eq!(discover().await, "a:9093 b:9093 c:9093 j:9093");
        fs::remove_file(dir.path().join("am-b.yml")).unwrap();
        write("one.json", "[]");
        assert_eq!(discover().await, "a:9093");
    }
}

//! The scrape jobs of a `prometheus.yml`, with Prometheus' defaults, inheritance and validation.
//!
//! A key that affects scraping is either supported or rejected with its name and position. Keys for other
//! parts of a Prometheus server are ignored and listed in [`ScrapeConfig::ignored_keys`]. The ruler reads
//! `rule_files`, `alerting` and the related `global` keys separately. Nothing here reads a file.

mod global;
mod job;
mod protocol;
#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeSet, HashSet};
use std::path::Path;
use std::sync::Arc;

use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use tricord_http_client::redact_value;

use self::global::GlobalConfig;
use self::job::JobConfig;

pub use self::job::{ScrapeJob, ScrapeSettings};
use crate::error::ConfigError;

/// Validated scrape jobs. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ScrapeConfig {
    /// The jobs, in the order of their definition.
    pub jobs: Vec<Arc<ScrapeJob>>,
    /// The defaults for the jobs of included files.
    global: GlobalConfig,
    ignored_keys: BTreeSet<&'static str>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct MainFile {
    global: GlobalConfig,
    scrape_configs: Vec<JobConfig>,
    #[serde(rename = "scrape_config_files")]
    _scrape_config_files: IgnoredAny,
    #[serde(rename = "rule_files")]
    _rule_files: IgnoredAny,
    #[serde(rename = "alerting")]
    _alerting: IgnoredAny,
    remote_write: Option<IgnoredAny>,
    remote_read: Option<IgnoredAny>,
    storage: Option<IgnoredAny>,
    tracing: Option<IgnoredAny>,
    otlp: Option<IgnoredAny>,
    runtime: Option<IgnoredAny>,
}

/// A file listed in `scrape_config_files`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct IncludedFile {
    scrape_configs: Vec<JobConfig>,
}

impl ScrapeConfig {
    /// Parses a `prometheus.yml`. Relative paths are resolved against `dir`. The caller passes the files in
    /// `scrape_config_files` to [`ScrapeConfig::include`].
    ///
    /// # Errors
    /// A message with the name and position of the invalid or unsupported key. It contains no secrets.
    pub fn parse(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        let file: MainFile = deserialize(text)?;
        file.global.validate().map_err(|error| error.describe(text, &["global"], "global"))?;
        let ignored = [
            ("remote_write", file.remote_write),
            ("remote_read", file.remote_read),
            ("storage", file.storage),
            ("tracing", file.tracing),
            ("otlp", file.otlp),
            ("runtime", file.runtime),
            ("query_log_file", file.global.query_log_file),
            ("scrape_failure_log_file", file.global.scrape_failure_log_file),
        ];
        let ignored_keys = ignored.into_iter().filter_map(|(key, value)| value.map(|_| key)).collect();
        let mut config = Self { jobs: Vec::new(), global: file.global, ignored_keys };
        config.add_jobs(file.scrape_configs, text, dir)?;
        Ok(config)
    }

    /// Adds the jobs of a file in `scrape_config_files`. `dir` is the directory of that file.
    ///
    /// # Errors
    /// Same as [`ScrapeConfig::parse`].
    pub fn include(&mut self, text: &str, dir: &Path) -> Result<(), ConfigError> {
        let file: IncludedFile = deserialize(text)?;
        Ok(self.add_jobs(file.scrape_configs, text, dir)?)
    }

    /// Returns the number of scrape jobs.
    #[must_use]
    pub fn job_count(&self) -> usize {
        self.jobs.len()
    }

    /// Returns the keys that are set but have no effect in Tricord, sorted.
    #[must_use]
    pub fn ignored_keys(&self) -> Vec<&'static str> {
        self.ignored_keys.iter().copied().collect()
    }

    fn add_jobs(&mut self, entries: Vec<JobConfig>, text: &str, dir: &Path) -> Result<(), String> {
        let mut names: HashSet<String> = self.jobs.iter().map(|job| job.name.clone()).collect();
        for (index, entry) in entries.into_iter().enumerate() {
            if entry.has_failure_log() {
                self.ignored_keys.insert("scrape_failure_log_file");
            }

            let name = entry.name().to_owned();
            let job = match names.insert(name.clone()) {
                true => entry.into_job(&self.global, dir),
                false => Err(ValidationError::new("job_name", "is already used by another job")),
            };
            let job = job.map_err(|error| {
                error.describe(
                    text,
                    &["scrape_configs", index.to_string().as_str()],
                    &format!("job {name:?}"),
                )
            })?;
            self.jobs.push(Arc::new(job));
        }
        Ok(())
    }
}

/// An invalid value in `global` or in a job.
struct ValidationError {
    /// The key of the value, or `None` if the error concerns the whole section.
    key: Option<&'static str>,
    message: String,
}

impl ValidationError {
    /// Creates an error whose message is `key` followed by `problem`.
    fn new(key: &'static str, problem: &str) -> Self {
        Self { key: Some(key), message: format!("{key} {problem}") }
    }

    fn for_section(message: impl ToString) -> Self {
        Self { key: None, message: message.to_string() }
    }

    /// Formats the error with its position in `text`. `path` leads to the section called `section`.
    fn describe(self, text: &str, path: &[&str], section: &str) -> String {
        let mut path = path.to_vec();
        if let Some(key) = self.key {
            path.push(key);
        }
        tricord_yaml::Error::at_path(text, path, format!("{section}: {}", self.message)).to_string()
    }
}

fn deserialize<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    tricord_yaml::from_str(text).map_err(|error| {
        let message = error.to_string();
        describe_unknown_key(&message).unwrap_or_else(|| redact_value(&message))
    })
}

/// Rewrites serde's error for an unknown field, which lists dozens of valid keys. Returns `None` for other
/// errors.
fn describe_unknown_key(message: &str) -> Option<String> {
    let (path, rest) = message.split_once("unknown field `")?;
    // Without a space after the colon, `{password:secret}` is one key that contains the secret.
    let key = rest.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '-')).next()?;
    let position = rest.rfind(" at line ").map_or("", |start| &rest[start..]);
    let advice = match key.ends_with("_sd_configs") {
        true => "; use static, file, HTTP, DNS or Kubernetes discovery",
        false => "",
    };
    Some(format!("{path}unknown or unsupported key `{key}`{position}{advice}"))
}

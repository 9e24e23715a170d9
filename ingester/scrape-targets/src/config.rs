//! The scrape jobs of a `prometheus.yml`, with Prometheus' defaults, inheritance and validation.
//!
//! A key that affects scraping is either supported or rejected with its name and position. One error lists all
//! rejected keys. Keys for other parts of a Prometheus server are ignored and listed in
//! [`ScrapeConfig::ignored_keys`]. The ruler reads `rule_files`, `alerting` and the related `global` keys
//! separately, and the binary compares `storage` and `otlp` with its settings. Nothing here reads a file.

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
use serde::de::IgnoredAny;
use tricord_discovery::describe_unsupported_mechanism;
use tricord_http_client::redact_value;
use tricord_yaml::{InvalidSection, from_prometheus_str};

use self::global::GlobalConfig;
use self::job::JobConfig;

pub use self::job::{ScrapeJob, ScrapeSettings};
use crate::error::ConfigError;

/// Validated scrape jobs. The default has none.
#[derive(Clone, Debug, Default)]
pub struct ScrapeConfig {
    /// The jobs, in the order of their definition.
    pub jobs: Vec<Arc<ScrapeJob>>,
    /// Whether jobs are missing, because the monitors in Kubernetes have not been listed yet.
    pub is_incomplete: bool,
    /// The names of the stored jobs that this process cannot use, and leaves to the other scrapers.
    pub unusable_jobs: Vec<String>,
    /// Problems that belong to no job, for the targets API.
    pub warnings: Vec<String>,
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
    remote_write: Vec<IgnoredAny>,
    remote_read: Option<IgnoredAny>,
    #[serde(rename = "storage")]
    _storage: IgnoredAny,
    tracing: Option<IgnoredAny>,
    #[serde(rename = "otlp")]
    _otlp: IgnoredAny,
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
    /// One line for each invalid or unsupported key, with its name and position. It contains no secrets.
    pub fn parse(text: &str, dir: &Path) -> Result<Self, ConfigError> {
        from_prometheus_str(text, |file: MainFile| Self::from_main_file(file, dir)).map_err(describe_errors)
    }

    fn from_main_file(file: MainFile, dir: &Path) -> Result<Self, InvalidSection> {
        file.global.validate().map_err(|error| InvalidSection::new(&["global"], error.0))?;
        if !file.remote_write.is_empty() {
            let message =
                "remote_write is not supported, so its destinations would receive nothing; remove it";
            return Err(InvalidSection::new(&[], message.to_owned()));
        }

        let ignored = [
            ("remote_read", file.remote_read),
            ("tracing", file.tracing),
            ("runtime", file.runtime),
            ("query_log_file", file.global.query_log_file),
            ("scrape_failure_log_file", file.global.scrape_failure_log_file),
        ];
        let ignored_keys = ignored.into_iter().filter_map(|(key, value)| value.map(|_| key)).collect();
        Self { global: file.global, ignored_keys, ..Self::default() }.with_jobs(file.scrape_configs, dir)
    }

    /// Adds the jobs of a file in `scrape_config_files`. `dir` is the directory of that file.
    ///
    /// # Errors
    /// Same as [`ScrapeConfig::parse`].
    pub fn include(&mut self, text: &str, dir: &Path) -> Result<(), ConfigError> {
        let add_jobs = |file: IncludedFile| self.clone().with_jobs(file.scrape_configs, dir);
        *self = from_prometheus_str(text, add_jobs).map_err(describe_errors)?;
        Ok(())
    }

    /// Parses one entry of `scrape_configs` with the defaults of this file, without adding it.
    ///
    /// # Errors
    /// If the entry is invalid, or the file has a job of the same name.
    pub fn parse_job(&self, text: &str) -> Result<ScrapeJob, ConfigError> {
        let entry: JobConfig = tricord_yaml::from_str(text).map_err(|error| describe_errors(vec![error]))?;
        if self.jobs.iter().any(|job| job.name == entry.name()) {
            return Err(ConfigError(format!(
                "the scrape configuration already has a job {:?}",
                entry.name()
            )));
        }
        entry.into_job(&self.global, Path::new("")).map_err(|error| ConfigError(error.0))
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

    fn with_jobs(mut self, entries: Vec<JobConfig>, dir: &Path) -> Result<Self, InvalidSection> {
        let mut names: HashSet<String> = self.jobs.iter().map(|job| job.name.clone()).collect();
        for (index, entry) in entries.into_iter().enumerate() {
            if entry.has_failure_log() {
                self.ignored_keys.insert("scrape_failure_log_file");
            }

            let name = entry.name().to_owned();
            let locate = |error: ValidationError| {
                InvalidSection::new(&["scrape_configs", index.to_string().as_str()], error.0)
                    .with_name(&format!("job {name:?}"))
            };
            let job = entry.into_job(&self.global, dir).map_err(locate)?;
            if !names.insert(name.clone()) {
                return Err(locate(ValidationError::new("job_name", "is already used by another job")));
            }
            self.jobs.push(Arc::new(job));
        }
        Ok(self)
    }
}

/// An invalid value in `global` or in a job. If the message starts with a key, it gets that key's position.
struct ValidationError(String);

impl ValidationError {
    /// Creates an error whose message is `key` followed by `problem`.
    fn new(key: &str, problem: &str) -> Self {
        Self(format!("{key} {problem}"))
    }

    fn from_message(message: impl ToString) -> Self {
        Self(message.to_string())
    }
}

/// Returns an error with one line for each of `errors`, without secrets.
fn describe_errors(errors: Vec<tricord_yaml::Error>) -> ConfigError {
    let describe = |error: tricord_yaml::Error| {
        let message = error.to_string();
        describe_unsupported_mechanism(&message)
            .or_else(|| describe_unknown_key(&message))
            .unwrap_or_else(|| redact_value(&message))
    };
    ConfigError(errors.into_iter().map(describe).collect::<Vec<_>>().join("\n"))
}

/// Rewrites serde's error for an unknown field, which lists dozens of valid keys. Returns `None` for other
/// errors.
fn describe_unknown_key(message: &str) -> Option<String> {
    let (path, rest) = message.split_once("unknown field `")?;
    // Without a space after the colon, `{password:secret}` is one key that contains the secret.
    let key = rest.split(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | '-')).next()?;
    let position = rest.rfind(" at line ").map_or("", |start| &rest[start..]);
    Some(format!(
        "{path}unknown or unsupported key `{key}`{position}; check its spelling and indentation, or remove it"
    ))
}

//! The `--scrape-config` file, which is a `prometheus.yml`.
//!
//! Ingesters use its scrape jobs, and query proxies use its rule files and its alerting configuration. Each
//! part is a [`WatchedFile`] of its own, so that a process reads only the files that its role needs. The
//! path of each is the value of the setting, `[TENANT@]FILE`.

mod required_settings;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Error, Result, bail};
use flate2::read::MultiGzDecoder;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_http_client::redact_value;
use tricord_ingester::ScrapeConfig;
use tricord_model::text::decode_text;
use tricord_model::{HumanDuration, Tenant};
use tricord_ruler::{GroupMap, check_rule_reload, parse_rule_files};
use tricord_rules::RuleGroup;

use self::required_settings::{RequiredSetting, ServerSections};
use crate::config::digest;
use crate::config::file::{self, FileContent, WatchedFile};
use crate::config::glob;
use crate::config::settings::Settings;

const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];
/// The environment variables that prometheus-operator refers to as `$(NAME)`, with their defaults. Its
/// sidecar replaces them before Prometheus reads the file. An unreplaced `$(SHARD)` would drop every target.
const OPERATOR_VARIABLES: [(&str, Option<&str>); 3] =
    [("SHARD", Some("0")), ("POD_NAME", None), ("NODE_NAME", None)];

/// The scrape jobs of the file and of its `scrape_config_files`.
pub(crate) type ScrapeConfigFile = WatchedFile<ScrapeJobsContent>;
/// The rule groups in the file's `rule_files`.
pub(crate) type PrometheusRuleFiles = WatchedFile<PrometheusRulesContent>;
/// The file's `alerting` section and external labels.
pub(crate) type PrometheusAlertingFile = WatchedFile<PrometheusAlertingContent>;

/// The numbers of definitions in a valid file and in the files that it lists.
pub(crate) struct PrometheusFileSummary {
    pub(crate) jobs: usize,
    pub(crate) rule_groups: usize,
    /// The settings without which a process does not start with this file.
    pub(crate) required_settings: Vec<String>,
}

/// Validates all parts of the file. The error has one line for each problem.
pub(crate) fn check_prometheus_file(setting: &Path) -> Result<PrometheusFileSummary> {
    let mut problems = Vec::new();
    let jobs = check_part::<ScrapeJobsContent>(setting, &mut problems);
    let groups = check_part::<PrometheusRulesContent>(setting, &mut problems);
    let alerting = check_part::<PrometheusAlertingContent>(setting, &mut problems);

    let (Some(jobs), Some((groups, _)), Some(_)) = (jobs, groups, alerting) else {
        let separator = if problems.len() == 1 { " " } else { "\n  " };
        bail!("scrape configuration {}:{separator}{}", setting.display(), problems.join(separator));
    };
    let required = PrometheusText::read(setting)?.required_settings()?;
    Ok(PrometheusFileSummary {
        jobs: jobs.job_count(),
        rule_groups: groups.len(),
        required_settings: required.iter().map(RequiredSetting::describe).collect(),
    })
}

/// Parses one part, or adds its problems. A problem of all parts, such as a syntax error, is added once.
fn check_part<C: FileContent>(setting: &Path, problems: &mut Vec<String>) -> Option<C::ParsedConfig> {
    let error = match C::read(setting).and_then(|content| content.parse()) {
        Ok(parsed) => return Some(parsed),
        Err(error) => format!("{error:#}"),
    };
    let new: Vec<String> = error.lines().map(str::to_owned).filter(|line| !problems.contains(line)).collect();
    problems.extend(new);
    None
}

/// Loads one part of the file at startup, if the setting is not empty. If the part is invalid, the error also
/// lists the problems of the other parts.
pub(crate) fn open_prometheus_file<C: FileContent>(setting: &Path) -> Result<Option<WatchedFile<C>>> {
    WatchedFile::<C>::open(setting).map_err(|error| check_prometheus_file(setting).err().unwrap_or(error))
}

/// The text of the main file.
#[derive(Clone, PartialEq)]
struct PrometheusText {
    tenant: Tenant,
    /// Without a `TENANT@` prefix, the alerting configuration applies to all tenants.
    has_tenant_prefix: bool,
    /// The directory that relative paths are resolved against.
    dir: PathBuf,
    text: String,
}

/// The keys that refer to other files, and the defaults of rule groups. [`ScrapeConfig`] rejects unknown keys.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FileReferences {
    global: RuleDefaults,
    rule_files: Option<Vec<String>>,
    scrape_config_files: Vec<String>,
}

/// The keys of `global` that a proxy uses: the defaults of rule groups, and the scrape interval that it reports.
#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct RuleDefaults {
    evaluation_interval: Option<HumanDuration>,
    rule_query_offset: Option<HumanDuration>,
    pub(crate) scrape_interval: Option<HumanDuration>,
}

impl RuleDefaults {
    /// Sets the interval and the query offset of a group that has none.
    pub(crate) fn apply(self, group: &mut RuleGroup) {
        let to_ms = |duration: HumanDuration| duration.as_millis() as i64;
        group.interval_ms = group.interval_ms.or(self.evaluation_interval.map(to_ms).filter(|ms| *ms > 0));
        group.query_offset_ms = group.query_offset_ms.or(self.rule_query_offset.map(to_ms));
    }
}

impl PrometheusText {
    fn read(setting: &Path) -> Result<Self> {
        let setting = setting.to_string_lossy();
        let (tenant, path) = file::split_tenant(&setting);
        let has_tenant_prefix = path.len() < setting.len();
        let path = Path::new(path);
        let bytes = file::read_large(path)?;
        let mut text = if bytes.starts_with(&GZIP_MAGIC) {
            file::read_rule_text(MultiGzDecoder::new(bytes.as_slice())).context("gzip")?
        } else {
            decode_text(&bytes)?.into_owned()
        };
        if text.trim().is_empty() {
            // The file may be in the middle of being rewritten, so do not treat it as "no jobs".
            bail!("the file is empty; to configure no jobs, write `scrape_configs: []`");
        }
        for (name, default) in OPERATOR_VARIABLES {
            if let Some(value) = std::env::var(name).ok().as_deref().or(default) {
                text = text.replace(&format!("$({name})"), value);
            }
        }
        Ok(Self { tenant, has_tenant_prefix, dir: parent_dir(path).to_owned(), text })
    }

    fn references(&self) -> Result<FileReferences> {
        self.deserialize()
    }

    fn required_settings(&self) -> Result<Vec<RequiredSetting>> {
        self.deserialize::<ServerSections>()?.required_settings()
    }

    fn deserialize<T: DeserializeOwned>(&self) -> Result<T> {
        tricord_yaml::from_prometheus_str::<T, _>(&self.text, Ok).map_err(|errors| {
            let lines: Vec<String> = errors.iter().map(|error| redact_value(&error.to_string())).collect();
            Error::msg(lines.join("\n"))
        })
    }

    /// Reads the files that match `patterns`.
    fn read_matching(&self, patterns: &[String]) -> Result<ReferencedFiles> {
        let mut files = ReferencedFiles::default();
        for pattern in patterns.iter().filter(|pattern| !pattern.is_empty()) {
            let full_pattern = self.dir.join(pattern);
            let paths = glob::expand(&full_pattern).with_context(|| pattern.clone())?;
            if paths.is_empty() && !pattern.contains(glob::WILDCARDS) {
                files.missing.push(full_pattern);
            }
            for path in paths {
                let text = file::read_rule_file(&path)?;
                files.texts.insert(path, text);
            }
        }
        Ok(files)
    }
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new(""))
}

/// The files in `rule_files` or `scrape_config_files`.
#[derive(Clone, Default, PartialEq)]
struct ReferencedFiles {
    texts: BTreeMap<PathBuf, String>,
    /// Paths without wildcards that do not exist. As in Prometheus, they are not an error.
    missing: Vec<PathBuf>,
}

impl ReferencedFiles {
    fn warn_about_missing(&self, key: &str) {
        for path in &self.missing {
            tracing::warn!(key, file = %path.display(), "the scrape configuration lists a file that does not exist");
        }
    }
}

/// The content of a [`ScrapeConfigFile`].
#[derive(Clone, PartialEq)]
pub(crate) struct ScrapeJobsContent {
    main: PrometheusText,
    included: ReferencedFiles,
}

impl ScrapeJobsContent {
    /// Fails if the process would keep other data than a Prometheus with this file.
    pub(crate) fn check_settings(&self, settings: &Settings) -> Result<()> {
        self.check_required(|required| required.is_met_by(settings))
    }

    fn check_required(&self, is_met: impl Fn(&RequiredSetting) -> bool) -> Result<()> {
        let required = self.main.required_settings()?;
        let unmet: Vec<String> =
            required.iter().filter(|setting| !is_met(setting)).map(RequiredSetting::describe).collect();
        if !unmet.is_empty() {
            bail!(
                "scrape configuration: {}; restart with these settings, or remove the keys",
                unmet.join("; ")
            );
        }
        Ok(())
    }
}

impl FileContent for ScrapeJobsContent {
    type ParsedConfig = ScrapeConfig;
    const DESCRIPTION: &'static str = "scrape configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        // Only the scrapers of one tenant share targets.
        let name = if self.main.tenant == Tenant::default() {
            "scrape_config".to_owned()
        } else {
            format!("{}@scrape_config", self.main.tenant)
        };
        Some((name, digest((&self.main.text, Vec::from_iter(self.included.texts.values())))))
    }

    fn read(setting: &Path) -> Result<Self> {
        let main = PrometheusText::read(setting)?;
        // This runs on every poll, so avoid parsing a large file that includes nothing.
        let included = if main.text.contains("scrape_config_files") {
            main.read_matching(&main.references()?.scrape_config_files)?
        } else {
            ReferencedFiles::default()
        };
        Ok(Self { main, included })
    }

    fn check_reload(&self, current: &Self) -> Result<()> {
        let met = current.main.required_settings()?;
        self.check_required(|required| met.contains(required))
    }

    fn parse(&self) -> Result<ScrapeConfig> {
        let mut problems = Vec::new();
        let mut config = ScrapeConfig::parse(&self.main.text, &self.main.dir).unwrap_or_else(|error| {
            problems.push(error.0);
            ScrapeConfig::default()
        });
        for (path, text) in &self.included.texts {
            if let Err(error) = config.include(text, parent_dir(path)) {
                problems.extend(error.0.lines().map(|line| format!("{}: {line}", path.display())));
            }
        }
        if !problems.is_empty() {
            bail!("{}", problems.join("\n"));
        }

        self.included.warn_about_missing("scrape_config_files");
        for key in config.ignored_keys() {
            tracing::warn!(key, "ignoring a key of the scrape configuration that does not apply to Tricord");
        }
        Ok(config)
    }
}

/// The content of [`PrometheusRuleFiles`].
#[derive(Clone, PartialEq)]
pub(crate) struct PrometheusRulesContent {
    tenant: Tenant,
    defaults: RuleDefaults,
    files: ReferencedFiles,
    /// Whether the file says `rule_files: []`.
    has_empty_list: bool,
}

impl PrometheusRulesContent {
    fn texts(&self) -> BTreeMap<(Tenant, PathBuf), String> {
        let texts = self.files.texts.iter();
        texts.map(|(path, text)| ((self.tenant.clone(), path.clone()), text.clone())).collect()
    }
}

impl FileContent for PrometheusRulesContent {
    type ParsedConfig = (GroupMap, RuleDefaults);
    const DESCRIPTION: &'static str = "rule files of the scrape configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        let rules = (!self.files.texts.is_empty()).then_some((&self.tenant, &self.files.texts));
        Some(("scrape_config.rule_files".to_owned(), file::optional_digest(rules)))
    }

    fn read(setting: &Path) -> Result<Self> {
        let main = PrometheusText::read(setting)?;
        let references = main.references()?;
        let files = main.read_matching(references.rule_files.as_deref().unwrap_or_default())?;
        let has_empty_list = references.rule_files.as_ref().is_some_and(Vec::is_empty);
        Ok(Self { tenant: main.tenant, defaults: references.global, files, has_empty_list })
    }

    fn check_reload(&self, current: &Self) -> Result<()> {
        if let Some(path) = self.files.missing.iter().find(|path| current.files.texts.contains_key(*path)) {
            bail!("{} has disappeared; to remove its rules, remove it from rule_files", path.display());
        }
        if !self.has_empty_list {
            check_rule_reload(&current.texts(), &self.texts())
                .context("rules would be lost; to load no rule files, write `rule_files: []`")?;
        }
        Ok(())
    }

    fn parse(&self) -> Result<Self::ParsedConfig> {
        let mut groups = parse_rule_files(&self.texts())?;
        for group in groups.values_mut() {
            self.defaults.apply(Arc::make_mut(group));
        }
        self.files.warn_about_missing("rule_files");
        Ok((groups, self.defaults))
    }
}

/// The unparsed `alerting` section.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AlertingSection {
    alerting: Option<serde_json::Value>,
}

/// The content of a [`PrometheusAlertingFile`].
#[derive(Clone, PartialEq)]
pub(crate) struct PrometheusAlertingContent(PrometheusText);

impl FileContent for PrometheusAlertingContent {
    type ParsedConfig = tricord_alertmanager::Config;
    const DESCRIPTION: &'static str = "alerting section of the scrape configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        let alerting = self.0.deserialize::<AlertingSection>().ok().and_then(|section| section.alerting);
        Some(("alerting_config".to_owned(), file::optional_digest(alerting)))
    }

    fn read(setting: &Path) -> Result<Self> {
        PrometheusText::read(setting).map(Self)
    }

    fn parse(&self) -> Result<Self::ParsedConfig> {
        let mut config = tricord_alertmanager::Config::parse_prometheus_file(&self.0.text, &self.0.dir)?;
        if self.0.has_tenant_prefix {
            config.restrict_to(&self.0.tenant);
        }
        Ok(config)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    #[test]
    fn rule_groups_get_the_tenant_and_the_global_defaults() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write(
            "p.yml",
            "global: {evaluation_interval: 5s, rule_query_offset: 2s}\nrule_files: [r*.yml, none.yml]",
        );
        write(
            "rules.yml",
            "groups: [{name: a, rules: [{record: a, expr: up}]}, \
             {name: b, interval: 7s, query_offset: 1s, rules: [{record: b, expr: up}]}]",
        );
        let setting = PathBuf::from(format!("shop@{}/p.yml", dir.path().display()));
        let (groups, _) = PrometheusRuleFiles::load(&setting).unwrap().parsed;
        let found: Vec<_> = groups
            .iter()
            .map(|(key, group)| (key.tenant.as_str(), group.interval_ms, group.query_offset_ms))
            .collect();
        assert_eq!(found, [("shop", Some(5_000), Some(2_000)), ("shop", Some(7_000), Some(1_000))]);
    }

    #[test]
    fn reload_keeps_rules_that_disappear_by_accident() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str, text: &str| {
            std::fs::write(dir.path().join(name), text).unwrap();
            PrometheusRulesContent::read(&dir.path().join("p.yml")).unwrap()
        };
        read("p.yml", "rule_files: [rules.yml]");
        let current = read("rules.yml", "groups: [{name: a, rules: [{record: a, expr: up}]}]");

        assert!(read("rules.yml", "").check_reload(&current).is_err());
        assert!(read("p.yml", "global: {}").check_reload(&current).is_err());
        assert!(read("p.yml", "rule_files: []").check_reload(&current).is_ok());
        for text in ["# rule_files: []\nglobal: {}", "rule_files:\n", "rule_files:\n  -\n"] {
            assert!(read("p.yml", text).check_reload(&current).is_err(), "{text:?}");
        }
    }

    #[test]
    fn check_and_startup_report_the_problems_of_all_parts() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
        write(
            "p.yml",
            "rule_files: [rules.yml, ~]\nscrape_config_files: [jobs.yml]\nscrape_configs: [{job_name: a, port: 1}]\n\
             alerting: {alertmanagers: [{api_version: v1}, {schema: http}]}",
        );
        write("jobs.yml", "scrape_configs: [{job_name: b, scheme: ftp}]");
        write("rules.yml", "groups: [{name: g, rules: [{record: r, expr: 'up('}]}]");

        let path = dir.path().join("p.yml");
        let at_startup = open_prometheus_file::<ScrapeJobsContent>(&path).err().unwrap().to_string();
        assert_eq!(at_startup, check_prometheus_file(&path).err().unwrap().to_string());
        for expected in ["`port` at line 3", "jobs.yml: scrape_configs[0]", "rules.yml:1:", "v1", "`schema`"]
        {
            assert!(at_startup.contains(expected), "{expected}: {at_startup}");
        }

        write("p.yml", "scrape_configs: ]");
        assert_eq!(check_prometheus_file(&path).err().unwrap().to_string().lines().count(), 1);
    }

    #[test]
    fn neither_a_start_nor_a_reload_ignores_the_retention() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("p.yml");
        let [without, with] = ["storage:\notlp:\n", "storage: {tsdb: {retention: {time: 1y}}}"].map(|text| {
            std::fs::write(&path, text).unwrap();
            ScrapeConfigFile::load(&path).unwrap().content
        });

        without.check_settings(&Settings::default()).unwrap();
        without.check_reload(&with).unwrap();
        for result in [with.check_settings(&Settings::default()), with.check_reload(&without)] {
            assert!(result.unwrap_err().to_string().contains("requires --retention="));
        }
    }

    #[test]
    fn reads_the_compressed_file_of_prometheus_operator() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("prometheus.yaml.gz");
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(b"scrape_configs: [{job_name: 'j-$(SHARD)'}]").unwrap();
        std::fs::write(&path, encoder.finish().unwrap()).unwrap();
        let file = ScrapeConfigFile::load(&path).unwrap();
        assert_eq!(file.parsed.job_count(), 1);
        assert!(!file.content.main.text.contains("$(SHARD)"));
        std::fs::write(&path, "\n").unwrap();
        assert!(ScrapeConfigFile::load(&path).is_err());
    }
}

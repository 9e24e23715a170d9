//! Reads the files of `--alertmanager-config` and `--on-call-config`, and the files that they reference.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, ensure};
use serde::Deserialize;
use tricord_model::Tenant;
use tricord_notifications::{ConfigSource, TenantConfig, template_patterns};

use crate::config::digest;
use crate::config::file::{read, read_rule_file, split_tenant};
use crate::config::{FileContent, Settings, WatchedFile, glob};

/// A `WatchedFile` has only one path, so the entries of both settings are joined with commas, which list
/// settings cannot contain. This prefix marks the entries of `on_call_config`.
const ON_CALL_PREFIX: &str = "on-call=";

/// The notification files of all tenants.
pub(crate) type NotificationFiles = WatchedFile<NotificationTexts>;

/// The contents of the notification files, by tenant.
#[derive(Clone, PartialEq)]
pub(crate) struct NotificationTexts(BTreeMap<Tenant, TenantTexts>);

/// The contents of one tenant's files. It has at least one of the two.
#[derive(Clone, PartialEq)]
struct TenantTexts {
    alertmanager_path: Option<PathBuf>,
    on_call_path: Option<PathBuf>,
    alertmanager: Option<ConfigSource>,
    /// The file name and text of each template file.
    templates: Vec<(String, String)>,
    on_call: Option<ConfigSource>,
    /// Only compared, so that all proxies reload a rotated secret and accept each other's links.
    link_secret: Option<Vec<u8>>,
}

/// Reads and validates the files of all tenants. Returns `None` if neither setting has a file.
pub(crate) fn open(settings: &Settings) -> Result<Option<NotificationFiles>> {
    let on_call = settings.on_call_config.iter().map(|entry| format!("{ON_CALL_PREFIX}{entry}"));
    let entries: Vec<String> = settings.alertmanager_config.iter().cloned().chain(on_call).collect();
    WatchedFile::open(Path::new(&entries.join(",")))
}

/// Separates the files by tenant, so that an invalid one blocks only its own tenant's reloads.
pub(crate) fn split_by_tenant(files: NotificationFiles) -> Vec<NotificationFiles> {
    let split = |((tenant, texts), config): ((Tenant, TenantTexts), TenantConfig)| {
        let paths = [("", &texts.alertmanager_path), (ON_CALL_PREFIX, &texts.on_call_path)];
        let entries: Vec<String> = paths
            .into_iter()
            .filter_map(|(prefix, path)| Some(format!("{prefix}{tenant}@{}", path.as_ref()?.display())))
            .collect();

        WatchedFile {
            path: entries.join(",").into(),
            content: NotificationTexts([(tenant.clone(), texts)].into()),
            parsed: [(tenant, config)].into(),
        }
    };
    files.content.0.into_iter().zip(files.parsed.into_values()).map(split).collect()
}

/// Reads and validates the files of one tenant.
pub(crate) fn load_tenant_config(alertmanager: &Path, on_call: Option<&Path>) -> Result<TenantConfig> {
    TenantTexts::read(Some(alertmanager), on_call)?.parse()
}

impl FileContent for NotificationTexts {
    type ParsedConfig = BTreeMap<Tenant, TenantConfig>;
    const DESCRIPTION: &'static str = "notification configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        let texts = self.0.iter().map(|(tenant, texts)| {
            let on_call = texts.on_call.as_ref().map(|source| &source.text);
            let alertmanager = texts.alertmanager.as_ref().map_or("", |source| source.text.as_str());
            (tenant, alertmanager, &texts.templates, on_call, &texts.link_secret)
        });
        Some(("alertmanager_config".to_owned(), digest(Vec::from_iter(texts))))
    }

    fn read(entries: &Path) -> Result<Self> {
        let entries = entries.to_string_lossy();
        let (mut alertmanager_paths, mut on_call_paths) = (BTreeMap::new(), BTreeMap::new());
        for entry in entries.split(',') {
            let (flag, paths, entry) = match entry.strip_prefix(ON_CALL_PREFIX) {
                Some(entry) => ("--on-call-config", &mut on_call_paths, entry),
                None => ("--alertmanager-config", &mut alertmanager_paths, entry),
            };
            let (tenant, path) = split_tenant(entry);
            ensure!(
                paths.insert(tenant.clone(), Path::new(path)).is_none(),
                "{flag} has several files for tenant {tenant}; combine them, or assign each to a tenant with \
                 TENANT@FILE"
            );
        }

        let names: BTreeSet<&Tenant> = alertmanager_paths.keys().chain(on_call_paths.keys()).collect();
        let mut tenants = BTreeMap::new();
        for tenant in names {
            let texts = TenantTexts::read(
                alertmanager_paths.get(tenant).copied(),
                on_call_paths.get(tenant).copied(),
            )
            .with_context(|| format!("tenant {tenant}"))?;
            tenants.insert(tenant.clone(), texts);
        }
        Ok(Self(tenants))
    }

    fn parse(&self) -> Result<Self::ParsedConfig> {
        let mut configs = BTreeMap::new();
        for (tenant, texts) in &self.0 {
            configs.insert(tenant.clone(), texts.parse().with_context(|| format!("tenant {tenant}"))?);
        }
        Ok(configs)
    }

    fn display_path(entries: &Path) -> String {
        let entries = entries.to_string_lossy();
        let entries = entries.split(',').map(|entry| entry.strip_prefix(ON_CALL_PREFIX).unwrap_or(entry));
        entries.collect::<Vec<_>>().join(",")
    }
}

impl TenantTexts {
    fn read(alertmanager_path: Option<&Path>, on_call_path: Option<&Path>) -> Result<Self> {
        let alertmanager = alertmanager_path.map(read_source).transpose()?;
        let templates = match alertmanager.as_ref().zip(alertmanager_path) {
            Some((source, path)) => read_templates(source).with_context(|| path.display().to_string())?,
            None => Vec::new(),
        };
        let on_call = on_call_path.map(read_source).transpose()?;
        Ok(Self {
            alertmanager_path: alertmanager_path.map(Path::to_owned),
            on_call_path: on_call_path.map(Path::to_owned),
            link_secret: on_call.as_ref().and_then(read_link_secret),
            alertmanager,
            templates,
            on_call,
        })
    }

    fn parse(&self) -> Result<TenantConfig> {
        let parse_with = |on_call: Option<&ConfigSource>| match &self.alertmanager {
            Some(alertmanager) => Some(TenantConfig::parse(alertmanager, &self.templates, on_call)),
            None => on_call.map(TenantConfig::parse_on_call),
        };

        parse_with(self.on_call.as_ref()).context("no file")?.map_err(|message| {
            // The on-call file is at fault if the configuration is valid without it.
            let is_valid_alone = parse_with(None).is_none_or(|result| result.is_ok());
            let path =
                self.on_call_path.as_deref().filter(|_| is_valid_alone).or(self.alertmanager_path.as_deref());
            anyhow!("{}: {message}", path.unwrap_or(Path::new("")).display())
        })
    }
}

fn read_source(path: &Path) -> Result<ConfigSource> {
    Ok(ConfigSource { text: read_rule_file(path)?, dir: path.parent().unwrap_or(Path::new("")).to_owned() })
}

/// Reads the on-call file's `link_secret_file`. Errors are ignored, because parsing reports them.
fn read_link_secret(on_call: &ConfigSource) -> Option<Vec<u8>> {
    #[derive(Deserialize)]
    struct LinkSecretSection {
        link_secret_file: PathBuf,
    }

    let section: LinkSecretSection = tricord_yaml::from_str(&on_call.text).ok()?;
    read(&on_call.dir.join(section.link_secret_file)).ok()
}

/// Reads the files that match the patterns in `templates`. As in Alertmanager, a pattern may match nothing.
fn read_templates(alertmanager: &ConfigSource) -> Result<Vec<(String, String)>> {
    let mut templates = Vec::new();
    for pattern in template_patterns(alertmanager)? {
        let paths = glob::expand(&pattern).with_context(|| format!("templates: {}", pattern.display()))?;
        // A mounted ConfigMap has directories such as `..data`, which `*` matches.
        for path in paths.iter().filter(|path| path.is_file()) {
            let text = read(path).and_then(|bytes| Ok(String::from_utf8(bytes)?));
            let text = text.with_context(|| format!("cannot read template {}", path.display()))?;
            templates.push((path.file_name().unwrap_or_default().to_string_lossy().into_owned(), text));
        }
    }
    Ok(templates)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALERTMANAGER: &str = "
route: {receiver: team}
receivers: [{name: team, webhook_configs: [{url: 'http://127.0.0.1:1/'}]}]
templates: ['t/*']
";

    fn open_in(dir: &Path, alertmanager: &[&str], on_call: &[&str]) -> Result<Option<NotificationFiles>> {
        let entries = |names: &[&str]| -> Vec<String> {
            names.iter().map(|name| name.replace("DIR", &dir.to_string_lossy())).collect()
        };
        let (alertmanager_config, on_call_config) = (entries(alertmanager), entries(on_call));
        open(&Settings { alertmanager_config, on_call_config, ..Settings::default() })
    }

    #[test]
    fn pairs_the_files_of_each_tenant() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.yaml"), ALERTMANAGER).unwrap();
        std::fs::write(dir.path().join("o.yaml"), "people: {substitute: {receivers: [team]}}").unwrap();
        std::fs::write(dir.path().join("bad.yaml"), "people: 1").unwrap();
        assert!(open_in(dir.path(), &[], &[]).unwrap().is_none());
        let files =
            open_in(dir.path(), &["DIR/a.yaml", "shop@DIR/a.yaml"], &["shop@DIR/o.yaml", "bank@DIR/o.yaml"]);
        let configs = files.unwrap().unwrap().parsed;
        let people: Vec<_> =
            configs.iter().map(|(tenant, config)| (tenant.as_str(), config.on_call.people.len())).collect();
        assert_eq!(people, [("bank", 1), ("default", 0), ("shop", 1)]);
        for (alertmanager, on_call, expected) in [
            (&["DIR/a.yaml", "default@DIR/a.yaml"][..], &[][..], "several files for tenant default"),
            (&[], &["DIR/bad.yaml"], "bad.yaml: invalid on-call file"),
            (&["shop@DIR/missing.yaml"], &[], "tenant shop: cannot read"),
            (&["DIR/a.yaml"], &["DIR/bad.yaml"], "bad.yaml: invalid on-call file"),
        ] {
            let error = format!("{:#}", open_in(dir.path(), alertmanager, on_call).err().unwrap());
            assert!(error.contains(expected) && !error.contains(ON_CALL_PREFIX), "{error}");
        }
    }

    #[test]
    fn rotated_link_secret_changes_the_content() {
        let dir = tempfile::tempdir().unwrap();
        let [alertmanager, on_call, secret] = ["a.yaml", "o.yaml", "key"].map(|name| dir.path().join(name));
        std::fs::write(&alertmanager, ALERTMANAGER).unwrap();
        std::fs::write(&on_call, "link_secret_file: key\npeople: {}").unwrap();
        let [before, same, after] = ["one", "one", "two"].map(|text| {
            std::fs::write(&secret, text).unwrap();
            TenantTexts::read(Some(alertmanager.as_path()), Some(on_call.as_path())).unwrap()
        });
        assert!(before == same && before != after);
    }

    #[test]
    fn new_template_file_changes_the_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.yaml");
        std::fs::write(&path, ALERTMANAGER).unwrap();
        std::fs::create_dir_all(dir.path().join("t/..data")).unwrap();
        let before = NotificationTexts::read(&path).unwrap();
        assert!(before.parse().is_ok());
        std::fs::write(dir.path().join("t/broken.tmpl"), "{{ define").unwrap();
        let after = NotificationTexts::read(&path).unwrap();
        assert!(after != before);
        let error = format!("{:#}", after.parse().err().unwrap());
        assert!(error.contains("broken.tmpl"), "{error}");
    }
}

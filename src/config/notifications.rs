//! Reads the files of `--alertmanager-config` and `--on-call-config`, and the files that they reference.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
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

/// The contents of one tenant's files.
#[derive(Clone, PartialEq)]
struct TenantTexts {
    alertmanager_path: PathBuf,
    on_call_path: Option<PathBuf>,
    alertmanager: ConfigSource,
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
        let on_call =
            texts.on_call_path.as_ref().map(|path| format!(",{ON_CALL_PREFIX}{tenant}@{}", path.display()));
        let entries =
            format!("{tenant}@{}{}", texts.alertmanager_path.display(), on_call.unwrap_or_default());

        WatchedFile {
            path: entries.into(),
            content: NotificationTexts([(tenant.clone(), texts)].into()),
            parsed: [(tenant, config)].into(),
        }
    };
    files.content.0.into_iter().zip(files.parsed.into_values()).map(split).collect()
}

/// Reads and validates the files of one tenant.
pub(crate) fn load_tenant_config(alertmanager: &Path, on_call: Option<&Path>) -> Result<TenantConfig> {
    TenantTexts::read(alertmanager, on_call)?.parse()
}

impl FileContent for NotificationTexts {
    type ParsedConfig = BTreeMap<Tenant, TenantConfig>;
    const DESCRIPTION: &'static str = "notification configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        let texts = self.0.iter().map(|(tenant, texts)| {
            let on_call = texts.on_call.as_ref().map(|source| &source.text);
            (tenant, &texts.alertmanager.text, &texts.templates, on_call, &texts.link_secret)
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
        if let Some(tenant) = on_call_paths.keys().find(|tenant| !alertmanager_paths.contains_key(*tenant)) {
            bail!(
                "tenant {tenant} has an on-call file but no receivers; set --alertmanager-config {tenant}@FILE"
            );
        }
        let mut tenants = BTreeMap::new();
        for (tenant, path) in alertmanager_paths {
            let texts = TenantTexts::read(path, on_call_paths.get(&tenant).copied())
                .with_context(|| format!("tenant {tenant}"))?;
            tenants.insert(tenant, texts);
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
    fn read(alertmanager_path: &Path, on_call_path: Option<&Path>) -> Result<Self> {
        let alertmanager = read_source(alertmanager_path)?;
        let templates =
            read_templates(&alertmanager).with_context(|| alertmanager_path.display().to_string())?;
        let on_call = on_call_path.map(read_source).transpose()?;
        Ok(Self {
            alertmanager_path: alertmanager_path.to_owned(),
            on_call_path: on_call_path.map(Path::to_owned),
            link_secret: on_call.as_ref().and_then(read_link_secret),
            alertmanager,
            templates,
            on_call,
        })
    }

    fn parse(&self) -> Result<TenantConfig> {
        TenantConfig::parse(&self.alertmanager, &self.templates, self.on_call.as_ref()).map_err(|message| {
            // The on-call file is at fault if the configuration is valid without it.
            let invalid_path = match &self.on_call_path {
                Some(path) if TenantConfig::parse(&self.alertmanager, &self.templates, None).is_ok() => path,
                _ => &self.alertmanager_path,
            };
            anyhow!("{}: {message}", invalid_path.display())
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
        let files = open_in(dir.path(), &["DIR/a.yaml", "shop@DIR/a.yaml"], &["shop@DIR/o.yaml"]);
        let configs = files.unwrap().unwrap().parsed;
        let people: Vec<_> =
            configs.iter().map(|(tenant, config)| (tenant.as_str(), config.on_call.people.len())).collect();
        assert_eq!(people, [("default", 0), ("shop", 1)]);
        for (alertmanager, on_call, expected) in [
            (&["DIR/a.yaml", "default@DIR/a.yaml"][..], &[][..], "several files for tenant default"),
            (&["DIR/a.yaml"], &["shop@DIR/o.yaml"], "--alertmanager-config shop@FILE"),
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
            TenantTexts::read(&alertmanager, Some(on_call.as_path())).unwrap()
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

//! Stored scrape jobs, which have static targets.

use std::sync::Arc;

use axum::http::HeaderMap;
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};
use tricord_api::ApiError;
use tricord_metadata_client::namespaces::{Namespace, SCRAPE_JOBS};
use tricord_metadata_client::{ClusterHandle, Error, ObjectCollection};
use tricord_model::Tenant;
use tricord_scrape_targets::ScrapeConfig;

use crate::entry::{DecryptedEntry, split_addresses};
use crate::kind::{EntryField as Field, EntryKind};
use crate::secret_key::SecretKeyFile;
use crate::section::{EntryStore, SectionRecord, SetupSection, require_decrypted, to_yaml};

const TARGETS: Field = Field::new("targets", "Targets", "10.0.0.5:9100, 10.0.0.6:9100").address().required();
const INSTANCE: Field = Field::new("instance", "Instance name of a single target", "web-1");

const KINDS: [EntryKind; 1] = [EntryKind {
    name: "static",
    label: "Static targets",
    fields: &[
        TARGETS,
        INSTANCE,
        Field::choice("scrape_interval", "Interval", &["15s", "5s", "30s", "1m"]),
        Field::choice("scheme", "Scheme", &["http", "https"]).binding_secrets(),
        Field::new("metrics_path", "Path", "/metrics").binding_secrets(),
        Field::new("basic_auth.username", "User name", ""),
        Field::new("basic_auth.password", "Password", "").secret(),
        Field::new("authorization.credentials", "Bearer token", "").secret(),
    ],
}];

/// The name of each stored job, with its entry of `scrape_configs` or the reason why that is unavailable.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ScrapeJobTexts(Vec<(String, Result<String, String>)>);

impl ScrapeJobTexts {
    /// Returns whether there are no jobs.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the jobs to `config`, whose `global` section applies. A job that cannot be added becomes a warning.
    pub fn add_to(&self, config: &mut ScrapeConfig) {
        for (name, text) in &self.0 {
            match text.clone().and_then(|text| config.parse_job(&text).map_err(|error| error.0)) {
                Ok(mut job) => {
                    job.http = job.http.without_link_local();
                    config.jobs.push(Arc::new(job));
                }
                Err(error) => {
                    config
                        .warnings
                        .push(format!("this process does not scrape the stored job {name:?}: {error}"));
                    config.unusable_jobs.push(name.clone());
                }
            }
        }
    }
}

/// A copy of the stored scrape jobs.
pub struct StoredScrapeJobs {
    store: EntryStore,
    /// The tenant that gets the samples.
    tenant: Tenant,
    /// The copy, and whether it has been decrypted completely.
    records: Mutex<(ObjectCollection<SectionRecord<Self>>, bool)>,
    texts: watch::Sender<ScrapeJobTexts>,
}

impl StoredScrapeJobs {
    /// Creates an empty copy. A process that scrapes must run [`Self::watch`].
    #[must_use]
    pub fn new(cluster: ClusterHandle, key_file: Arc<SecretKeyFile>, tenant: Tenant) -> Self {
        let store = EntryStore { cluster, key_file };
        let records = Mutex::new((store.open(&tenant), true));
        Self { store, tenant, records, texts: watch::Sender::default() }
    }

    /// Returns a receiver of the current jobs.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<ScrapeJobTexts> {
        self.texts.subscribe()
    }

    /// Refreshes the jobs now and after each change. Never returns.
    pub async fn watch(&self) {
        self.store.cluster.watch_store(|| self.refresh()).await;
    }

    async fn refresh(&self) -> Result<(), Error> {
        let (records, is_decrypted) = &mut *self.records.lock().await;
        let revision = records.revision();
        records.refresh().await?;
        if records.revision() == revision && *is_decrypted {
            return Ok(());
        }

        *is_decrypted = false;
        let loaded = self.store.decrypt(&self.tenant, records).await?;
        let entries: Vec<_> = loaded.into_iter().map(|entry| entry.decrypted).collect();
        let to_text =
            |entry: &DecryptedEntry| entry.error.clone().map_or_else(|| Ok(to_yaml(&render_job(entry))), Err);
        let texts =
            ScrapeJobTexts(entries.iter().map(|entry| (entry.name.clone(), to_text(entry))).collect());
        self.texts.send_if_modified(|current| std::mem::replace(current, texts) != *current);

        require_decrypted(&entries)?;
        *is_decrypted = true;
        Ok(())
    }
}

fn render_job(entry: &DecryptedEntry) -> Value {
    let mut group = json!({"targets": Vec::from_iter(split_addresses(entry.value(TARGETS.name)))});
    if let Some(instance) = entry.values.get(INSTANCE.name) {
        group["labels"] = json!({"instance": instance});
    }

    let mut job = entry.to_config(&[TARGETS, INSTANCE]);
    job["job_name"] = json!(entry.name);
    job["static_configs"] = json!([group]);
    job
}

impl SetupSection for StoredScrapeJobs {
    const NAMESPACE: &'static Namespace = &SCRAPE_JOBS;
    const KINDS: &'static [EntryKind] = &KINDS;

    fn store(&self) -> &EntryStore {
        &self.store
    }

    fn tenant(&self, _: &HeaderMap) -> Result<Tenant, ApiError> {
        Ok(self.tenant.clone())
    }

    fn read_only_reason(&self, _: &Tenant) -> Option<String> {
        None
    }

    fn render(entries: &[DecryptedEntry]) -> Value {
        json!({"scrape_configs": Vec::from_iter(entries.iter().map(render_job))})
    }

    fn validate(entry: DecryptedEntry) -> Result<(), String> {
        let targets: Vec<&str> = split_addresses(entry.value(TARGETS.name)).collect();
        if targets.is_empty() || targets.iter().any(|target| target.contains(['/', '@', '?', '#'])) {
            return Err(
                "a target has the form host:port; set its scheme, path and credentials in the other fields"
                    .to_owned(),
            );
        }
        if targets.len() > 1 && entry.values.contains_key(INSTANCE.name) {
            return Err(
                "an instance name requires a single target, because the series would collide".to_owned()
            );
        }

        ScrapeConfig::default().parse_job(&to_yaml(&render_job(&entry))).map(drop).map_err(|error| error.0)
    }

    async fn apply_change(&self, _: &Tenant) -> Result<(), Error> {
        self.refresh().await
    }
}

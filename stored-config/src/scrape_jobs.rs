//! Stored scrape jobs, which scrape or probe static targets.

use std::sync::Arc;

use axum::http::HeaderMap;
use serde_json::{Value, json};
use tokio::sync::{Mutex, watch};
use tricord_api::ApiError;
use tricord_http_client::HttpClient;
use tricord_metadata_client::namespaces::{Namespace, SCRAPE_JOBS};
use tricord_metadata_client::{ClusterHandle, Error, ObjectCollection};
use tricord_model::Tenant;
use tricord_scrape_targets::ScrapeConfig;

use crate::entry::{DecryptedEntry, split_addresses};
use crate::kind::{EntryField as Field, EntryKind};
use crate::secret_key::SecretKeyFile;
use crate::section::{EntryStore, SectionRecord, SetupSection, require_decrypted, to_yaml};

/// The only kind that is not a probe. The other kinds are named as in the `probe` section of a job.
const STATIC_KIND: &str = "static";

const TARGETS: Field = targets_field("Targets", "10.0.0.5:9100, 10.0.0.6:9100");
const INSTANCE: Field = Field::new("instance", "Instance name of a single target", "web-1");
const INTERVAL: Field = Field::choice("scrape_interval", "Interval", &["15s", "5s", "30s", "1m"]);
const USER_NAME: Field = Field::new("basic_auth.username", "User name", "");
const PASSWORD: Field = Field::new("basic_auth.password", "Password", "").secret();
const TOKEN: Field = Field::new("authorization.credentials", "Bearer token", "").secret();
const STATUS_CODES: Field = Field::new("valid_status_codes", "Valid status codes", "2xx, 401");
const CA: Field = Field::new("tls_config.ca", "CA certificate", "-----BEGIN CERTIFICATE-----")
    .multiline()
    .binding_secrets();
const SKIP_VERIFY: Field =
    Field::choice("tls_config.insecure_skip_verify", "Accept any certificate", &["no", "yes"])
        .binding_secrets();

const KINDS: [EntryKind; 4] = [
    EntryKind {
        name: STATIC_KIND,
        label: "Static targets",
        fields: &[
            TARGETS,
            INSTANCE,
            INTERVAL,
            Field::choice("scheme", "Scheme", &["http", "https"]).binding_secrets(),
            Field::new("metrics_path", "Path", "/metrics").binding_secrets(),
            USER_NAME,
            PASSWORD,
            TOKEN,
        ],
    },
    EntryKind {
        name: "http",
        label: "HTTP probe",
        fields: &[
            targets_field("URLs", "https://shop.example.com/health"),
            INTERVAL,
            STATUS_CODES,
            Field::choice("follow_redirects", "Follow redirects", &["yes", "no"]).binding_secrets(),
            USER_NAME,
            PASSWORD,
            TOKEN,
            CA,
            SKIP_VERIFY,
        ],
    },
    EntryKind {
        name: "tcp",
        label: "TCP probe",
        fields: &[targets_field("Targets", "10.0.0.5:5432"), INTERVAL],
    },
    EntryKind {
        name: "certificate",
        label: "Certificate probe",
        fields: &[
            targets_field("Targets", "shop.example.com, mail.example.com:993"),
            INTERVAL,
            CA,
            SKIP_VERIFY,
        ],
    },
];

const fn targets_field(label: &'static str, example: &'static str) -> Field {
    Field::new("targets", label, example).address().required()
}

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

    let mut job = entry.to_config(&[TARGETS, INSTANCE, STATUS_CODES]);
    job["job_name"] = json!(entry.name);
    job["static_configs"] = json!([group]);
    if entry.kind.name != STATIC_KIND {
        job["probe"] = json!({"kind": entry.kind.name});
    }
    if let Some(codes) = entry.values.get(STATUS_CODES.name) {
        job["probe"][STATUS_CODES.name] = json!(Vec::from_iter(split_addresses(codes)));
    }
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

    fn render(entries: &[DecryptedEntry]) -> Value {
        json!({"scrape_configs": Vec::from_iter(entries.iter().map(render_job))})
    }

    fn validate(entry: DecryptedEntry) -> Result<(), String> {
        let targets: Vec<&str> = split_addresses(entry.value(TARGETS.name)).collect();
        if targets.is_empty() {
            return Err("at least one target is required".to_owned());
        }
        if entry.kind.name == STATIC_KIND
            && targets.iter().any(|target| target.contains(['/', '@', '?', '#']))
        {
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

        let job =
            ScrapeConfig::default().parse_job(&to_yaml(&render_job(&entry))).map_err(|error| error.0)?;
        // An entry refers to no files, so this only parses its certificates and credentials.
        HttpClient::new(job.http).check_files(false).map_err(|error| error.0)
    }

    async fn apply_change(&self, _: &Tenant) -> Result<(), Error> {
        self.refresh().await
    }
}

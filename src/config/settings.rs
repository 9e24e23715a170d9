//! All settings of a process: the settings that roles share, and one section per role.
//!
//! Each role defines its own section. [`all`] derives a flag, an environment variable and a description for
//! every field of these types, so adding a setting to a role needs no change here.

mod cluster;
mod from_types;
mod load;
mod reference_doc;
mod roles;

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::Result;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tricord_model::downsampling::DownsamplingRule;
use tricord_model::{ByteSize, HumanDuration, LogRetention, SizeError, deserialize_scalar};
use tricord_runtime::redact_url;
use tricord_telemetry::LogFormat;

pub(crate) use self::from_types::{SettingSpec, all, flag_name};
pub(crate) use self::load::unknown_variables;
pub use self::load::{SettingsSources, load};
pub(crate) use self::reference_doc::reference_doc;

/// The settings of a process, as printed by `tricord config`. The schema extension `x-value` sets the value
/// placeholder in `--help`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// HTTP listen address. Serves health checks and metrics, the Prometheus, Loki, Tempo and Jaeger APIs on
    /// proxies, and remote write and log ingestion on ingesters.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) http_listen: String,
    /// Listen address for OTLP over gRPC on ingesters.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) otlp_grpc_listen: String,
    /// Listen address for OTLP over HTTP on ingesters: /v1/metrics, /v1/traces and /v1/logs.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) otlp_http_listen: String,
    /// Comma-separated listen addresses for syslog over TCP and UDP on ingesters. Use TENANT@HOST:PORT to
    /// assign an address to a tenant. Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) syslog_listen: String,
    /// Comma-separated listen addresses for Jaeger's Thrift over HTTP and its gRPC on ingesters. Every
    /// address serves both; clients expect ports 14268 and 14250. Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) jaeger_listen: String,
    /// Comma-separated listen addresses for Jaeger's Thrift over UDP on ingesters, without authentication.
    /// Every address accepts the compact and the binary protocol; clients expect ports 6831 and 6832.
    /// Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) jaeger_udp_listen: String,
    /// Comma-separated listen addresses for SkyWalking agents on ingesters. Agents expect port 11800.
    /// Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) skywalking_listen: String,
    /// Comma-separated listen addresses for Pinpoint agents on ingesters, without authentication. Every
    /// address serves all services; agents expect ports 9991, 9992 and 9993. Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) pinpoint_listen: String,
    /// Comma-separated listen addresses for CAT clients on ingesters, without authentication. Every address
    /// serves router requests and message trees; clients expect port 2280. Disabled by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) cat_listen: String,
    /// Comma-separated Kafka brokers from which ingesters consume, as one consumer group. Without kafka_config, they
    /// consume the OpenTelemetry Collector's topics otlp_metrics, otlp_logs and otlp_spans. Disabled by default.
    #[schemars(extend("x-value" = "HOST:PORT,…"))]
    pub(crate) kafka_brokers: Vec<String>,
    /// YAML file with the Kafka topics to consume, their encodings and tenants, the consumer group, TLS and SASL.
    /// Reloaded when the file, a certificate or the password changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) kafka_config: PathBuf,
    /// Listen address for SQL over the PostgreSQL protocol on query proxies. Disabled by default.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) postgres_listen: String,
    /// YAML file that configures TLS and authentication for the client-facing ports, in the format of
    /// Prometheus' --web.config.file. Reloaded when the file or a certificate changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) web_config: PathBuf,
    /// YAML file that grants tenants and permissions to the users in web_config and to tokens. Reloaded on
    /// change.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) access: PathBuf,
    /// YAML file with the members of a federation: other Tricord clusters and Prometheus, Loki and Tempo servers
    /// that queries and rules also read. Reloaded on change.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) federation: PathBuf,
    /// Directory whose JSON files the web UI shows as read-only dashboards, in Grafana's format. Reloaded on change.
    /// Prefix the path with TENANT@ to assign it to a tenant.
    #[schemars(extend("x-value" = "DIR"))]
    pub(crate) dashboards: PathBuf,
    /// YAML file with rules that drop, mask and relabel log records before they are stored. Reloaded on
    /// change.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) log_rules: PathBuf,
    /// YAML file with trace sampling rules, which select the old traces that data nodes keep and set the
    /// sampling rates served to SDKs. Reloaded on change.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) trace_rules: PathBuf,
    /// How long all traces are kept before trace_rules samples them, at least 1d; 0 disables sampling of stored
    /// traces.
    pub(crate) traces_full_retention: HumanDuration,
    /// Prometheus configuration file (prometheus.yml). Ingesters scrape its jobs, and query proxies apply its
    /// rule_files, alerting and external_labels. Prefix the path with TENANT@ to assign it to a tenant.
    /// Reloaded on change.
    #[schemars(extend("x-value" = "[TENANT@]FILE"))]
    pub(crate) scrape_config: PathBuf,
    /// Recording and alerting rule files in Prometheus' format, evaluated by query proxies. Supports the
    /// wildcards `*`, `?` and `[…]`. Prefix a path with TENANT@ to assign it to a tenant. Reloaded on change.
    #[schemars(extend("x-value" = "FILE,…"))]
    pub(crate) rule_files: Vec<String>,
    /// URLs of Alertmanagers that receive all alerts, such as http://HOST:9093.
    #[schemars(extend("x-value" = "URL,…"))]
    pub(crate) alertmanager: Vec<String>,
    /// YAML file with the `alerting` section and `global.external_labels` of a Prometheus configuration.
    /// Reloaded on change.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) alerting_config: PathBuf,
    /// Alertmanager configuration files (alertmanager.yml) with which query proxies route alerts and send
    /// notifications, without an external Alertmanager. One file per tenant; prefix a path with TENANT@ to
    /// assign it to a tenant. All query proxies need the same files. Reloaded on change.
    #[schemars(extend("x-value" = "FILE,…"))]
    pub(crate) alertmanager_config: Vec<String>,
    /// YAML files with on-call schedules, escalation chains and remediation hooks. One file per tenant; prefix a
    /// path with TENANT@ to assign it to a tenant. Reloaded on change.
    #[schemars(extend("x-value" = "FILE,…"))]
    pub(crate) on_call_config: Vec<String>,
    /// File with the key that encrypts the secrets of the receivers and scrape jobs which are added in the web UI. All
    /// proxies and ingesters need the same key, and backups omit it. Defaults to secret.key in data_dir, which a single
    /// process creates.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) secret_key_file: PathBuf,
    /// URL at which users reach Tricord, used for links in alerts, notifications and MCP results. Defaults to
    /// the HTTP address of the process.
    #[schemars(extend("x-value" = "URL"))]
    pub(crate) external_url: String,
    /// Listen address for internal gRPC on data nodes and metadata members.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) rpc_listen: String,
    /// YAML file that configures mutual TLS between the processes of a cluster, in the format of web_config.
    /// Reloaded when the file or a certificate changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) rpc_tls: PathBuf,
    /// File with a secret of at least 32 characters that all processes of a cluster and its commands present on the RPC
    /// port. If clients must authenticate, a cluster needs this or rpc_tls. A single process creates rpc.secret in
    /// data_dir.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) rpc_secret_file: PathBuf,
    /// Send the RPC secret, but accept calls without it. Set this only while a rolling restart introduces or replaces
    /// the secret.
    pub(crate) rpc_secret_optional: bool,
    /// Data directory of data nodes and metadata members.
    #[schemars(extend("x-value" = "DIR"))]
    pub(crate) data_dir: PathBuf,
    /// Comma-separated --rpc-listen addresses of the metadata members. A process with all roles then joins
    /// that cluster instead of creating its own.
    #[schemars(extend("x-value" = "HOST:PORT,…"))]
    pub(crate) metadata: Vec<String>,
    /// Address at which other processes reach this process's --rpc-listen. Required if a data node or
    /// metadata member listens on 0.0.0.0.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) advertise: String,
    /// Availability zone of this process. Replicas of a shard are placed in different zones if possible, and
    /// a proxy prefers the replicas in its own zone.
    pub(crate) zone: String,
    /// Create the cluster automatically if it does not exist, as soon as all members listed in `metadata` are
    /// reachable.
    pub(crate) create_cluster: bool,
    /// Replicas per shard, applied when the cluster is created. Defaults to 3 in a cluster and 1 in a single
    /// process. Change it later with `tricord cluster set`.
    pub(crate) replicas: Option<u32>,
    /// In-sync replicas that a write requires, applied when the cluster is created. Defaults to 2 in a
    /// cluster and 1 in a single process. Change it later with `tricord cluster set`.
    pub(crate) min_insync: Option<u32>,
    /// Number of shards. To change it after the cluster is created, restore a backup into a new cluster.
    pub(crate) shards: u32,
    /// Retention period, such as 30d or 12h; 0 keeps data forever. If omitted, a longer period from an earlier
    /// start stays in effect.
    pub(crate) retention: HumanDuration,
    /// Size of the stored data on each data node above which the oldest days expire, such as 500GiB; 0 is
    /// unlimited. A new value deletes data only after querier.retention_grace.
    pub(crate) retention_size: ByteSize,
    /// Whether a file, variable or flag sets `shards`.
    #[serde(skip)]
    pub(crate) has_explicit_shards: bool,
    /// Whether a file, variable or flag sets `retention`.
    #[serde(skip)]
    pub(crate) has_explicit_retention: bool,
    /// Whether a file, variable or flag sets `traces_full_retention`.
    #[serde(skip)]
    pub(crate) has_explicit_traces_full_retention: bool,
    /// Named retention periods, such as {short: 3d, long: 400d}. The `retention_class` limit assigns a tenant
    /// to a class.
    #[schemars(extend("x-value" = "{NAME: DURATION,…}"))]
    pub(crate) retention_classes: BTreeMap<String, HumanDuration>,
    /// Shorter retention periods for log records that match a query, such as [{selector: '{app="shop"}',
    /// period: 7d}].
    #[schemars(extend("x-value" = "[{selector: QUERY, period: DURATION},…]"))]
    pub(crate) retention_logs: Vec<LogRetention>,
    /// Object storage to which data nodes move old data: s3://BUCKET/PREFIX, gs://…, az://… or a directory that
    /// all data nodes share. Credentials come from the provider's environment variables. Set it on query
    /// proxies too. Disabled by default.
    #[schemars(extend("x-value" = "URL"))]
    pub(crate) cold_storage: String,
    /// How long after its end a day (UTC) moves to cold_storage.
    pub(crate) cold_after: HumanDuration,
    /// Rules that keep only a few samples per interval of old series, such as [{tenant: shop, selector:
    /// '{job="api"}', after: 14d, interval: 5m}]. Downsampling cannot be undone.
    #[schemars(extend("x-value" = "[{selector: SELECTOR, after: DURATION, interval: DURATION},…]"))]
    pub(crate) downsampling: Vec<DownsamplingRule>,
    /// How long a data node can be unreachable before its replicas are recreated on other nodes.
    pub(crate) node_gone_after: HumanDuration,
    /// Memory limit for data and requests, such as 4GiB or 500MiB; auto uses half of the machine's memory.
    #[schemars(with = "ByteSize")]
    pub(crate) memory_limit: MemoryLimit,
    /// Enable self-monitoring, which stores Tricord's own metrics, traces and logs in the tenant `tricord`, and
    /// evaluates the provided alerts.
    pub(crate) own_telemetry: bool,
    /// Interval between writes of self-monitoring data.
    pub(crate) own_telemetry_interval: HumanDuration,
    /// Log level filter, such as info,tricord_querier=debug.
    pub(crate) log: String,
    /// Log output format: text or json.
    pub(crate) log_format: LogFormat,
    /// Ingester settings.
    pub(crate) ingester: tricord_ingester::Config,
    /// Data node settings.
    pub(crate) querier: tricord_querier::Config,
    /// Query proxy settings.
    pub(crate) proxy: tricord_proxy::Config,
    /// Rule evaluation settings.
    pub(crate) rules: tricord_ruler::Config,
    /// Settings for Prometheus Operator objects.
    pub(crate) operator: tricord_operator::Config,
    /// Metadata member settings.
    pub(crate) metadata_service: tricord_metadata::Config,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            http_listen: "127.0.0.1:7300".into(),
            otlp_grpc_listen: "127.0.0.1:4317".into(),
            otlp_http_listen: "127.0.0.1:4318".into(),
            syslog_listen: String::new(),
            jaeger_listen: String::new(),
            jaeger_udp_listen: String::new(),
            skywalking_listen: String::new(),
            pinpoint_listen: String::new(),
            cat_listen: String::new(),
            kafka_brokers: Vec::new(),
            kafka_config: PathBuf::new(),
            postgres_listen: String::new(),
            web_config: PathBuf::new(),
            access: PathBuf::new(),
            federation: PathBuf::new(),
            dashboards: PathBuf::new(),
            log_rules: PathBuf::new(),
            trace_rules: PathBuf::new(),
            traces_full_retention: HumanDuration::from_days(1),
            scrape_config: PathBuf::new(),
            rule_files: Vec::new(),
            alertmanager: Vec::new(),
            alerting_config: PathBuf::new(),
            alertmanager_config: Vec::new(),
            on_call_config: Vec::new(),
            secret_key_file: PathBuf::new(),
            external_url: String::new(),
            rpc_listen: "127.0.0.1:7301".into(),
            rpc_tls: PathBuf::new(),
            rpc_secret_file: PathBuf::new(),
            rpc_secret_optional: false,
            data_dir: "./tricord-data".into(),
            metadata: Vec::new(),
            advertise: String::new(),
            zone: String::new(),
            create_cluster: false,
            replicas: None,
            min_insync: None,
            shards: 64,
            retention: HumanDuration::from_days(30),
            retention_size: ByteSize::default(),
            has_explicit_shards: false,
            has_explicit_retention: false,
            has_explicit_traces_full_retention: false,
            retention_classes: BTreeMap::new(),
            retention_logs: Vec::new(),
            cold_storage: String::new(),
            cold_after: tricord_querier::Config::default().cold_after,
            downsampling: Vec::new(),
            node_gone_after: HumanDuration::from_secs(15 * 60),
            memory_limit: MemoryLimit::Auto,
            own_telemetry: true,
            own_telemetry_interval: HumanDuration::from_secs(15),
            log: "info".into(),
            log_format: LogFormat::Text,
            ingester: Default::default(),
            querier: Default::default(),
            proxy: Default::default(),
            rules: Default::default(),
            operator: Default::default(),
            metadata_service: Default::default(),
        }
    }
}

impl Settings {
    /// Replaces the passwords in all settings that hold URLs. Returns whether there were any.
    pub(crate) fn redact_passwords(&mut self) -> bool {
        let mut has_passwords = false;
        for url in self.alertmanager.iter_mut().chain([&mut self.external_url, &mut self.cold_storage]) {
            let redacted = redact_url(url);
            has_passwords |= redacted != *url;
            *url = redacted;
        }
        has_passwords
    }

    /// Serializes the settings as YAML that can be loaded as a settings file.
    pub fn to_yaml(&self) -> Result<String> {
        Ok(tricord_yaml::to_string(self)?)
    }
}

/// The memory limit of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryLimit {
    /// Half of the machine's memory.
    Auto,
    Size(ByteSize),
}

impl MemoryLimit {
    /// Returns the limit in bytes.
    pub(crate) fn bytes(self) -> u64 {
        match self {
            Self::Auto => tricord_runtime::machine_memory_bytes() / 2,
            Self::Size(size) => size.as_u64(),
        }
    }
}

impl FromStr for MemoryLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim().eq_ignore_ascii_case("auto") {
            return Ok(Self::Auto);
        }
        text.parse().map(Self::Size).map_err(|error: SizeError| format!("{error}, or auto"))
    }
}

impl Display for MemoryLimit {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => out.write_str("auto"),
            Self::Size(size) => size.fmt(out),
        }
    }
}

impl Serialize for MemoryLimit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MemoryLimit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize_scalar(deserializer)
    }
}

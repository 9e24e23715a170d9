//! All settings of a process: those that several roles share, and each role's own section.
//!
//! What a section holds is the role's business. [`all`] lists the settings from these types, with a flag, a variable and a
//! meaning for each, so a new setting of a role has them without a line here.

mod deprecated;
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
use tricord_model::{ByteSize, HumanDuration, LogRetention, SizeError, read_scalar};
use tricord_runtime::redact_url;
use tricord_telemetry::LogFormat;

pub(crate) use self::deprecated::{older_names, with_unit};
pub(crate) use self::from_types::{Setting, all, flag};
pub(crate) use self::load::unknown_variables;
pub use self::load::{Sources, load};
pub(crate) use self::reference_doc::reference_doc;

/// The settings, as `tricord config` prints them. `x-value` is what help calls the value of a setting.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// HTTP: health and metrics; the Prometheus, Loki, Tempo and Jaeger APIs of proxies; remote write and logs to ingesters.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) http_listen: String,
    /// OTLP over gRPC, to ingesters.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) otlp_grpc_listen: String,
    /// OTLP over HTTP, to ingesters: /v1/metrics, /v1/traces and /v1/logs.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) otlp_http_listen: String,
    /// Syslog over TCP and UDP, to ingesters; TENANT@HOST:PORT for a tenant's own address, several with commas between. None
    /// by default.
    #[schemars(extend("x-value" = "[TENANT@]HOST:PORT,…"))]
    pub(crate) syslog_listen: String,
    /// YAML file that says who may use the ports above and encrypts them, as Prometheus' --web.config.file; read again when it
    /// or a certificate changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) web_config: PathBuf,
    /// YAML file that says which tenants and rights the users of web_config have, and who comes in by a token; read again when it
    /// changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) access: PathBuf,
    /// YAML file with rules that drop, mask and relabel log records before ingesters store them; read again when it changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) log_rules: PathBuf,
    /// YAML file with rules that say which old traces data nodes keep, and what SDKs are told to send; read again when it
    /// changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) trace_rules: PathBuf,
    /// How long all traces are kept before trace_rules count; 0 for all the time.
    pub(crate) traces_full_retention: HumanDuration,
    /// Files with recording and alerting rules in Prometheus' format, for query proxies to evaluate; with `*`, `?` and `[…]`, and
    /// TENANT@ in front of those of another tenant. Read again when they change.
    #[schemars(extend("x-value" = "FILE,…"))]
    pub(crate) rule_files: Vec<String>,
    /// Alertmanagers that get all alerts, as http://HOST:9093.
    #[schemars(extend("x-value" = "URL,…"))]
    pub(crate) alertmanager: Vec<String>,
    /// YAML file with the section `alerting` of Prometheus' configuration, and with `global.external_labels`; read again when it
    /// changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) alerting_config: PathBuf,
    /// Where people reach this system, for the links of alerts; http_listen by default.
    #[schemars(extend("x-value" = "URL"))]
    pub(crate) external_url: String,
    /// Calls between roles (gRPC), to data nodes and metadata members.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) rpc_listen: String,
    /// YAML file with the certificate by which processes of the cluster know each other, in the format of web_config; read again
    /// when it or the certificate changes.
    #[schemars(extend("x-value" = "FILE"))]
    pub(crate) rpc_tls: PathBuf,
    /// Where data nodes and metadata members store everything.
    #[schemars(extend("x-value" = "DIR"))]
    pub(crate) data_dir: PathBuf,
    /// Metadata members, HOST:PORT of their --rpc-listen, separated by commas.
    #[schemars(extend("x-value" = "HOST:PORT,…"))]
    pub(crate) metadata: Vec<String>,
    /// HOST:PORT under which others reach --rpc-listen; needed when that is 0.0.0.0.
    #[schemars(extend("x-value" = "HOST:PORT"))]
    pub(crate) advertise: String,
    /// Failure zone; copies of a shard go to different zones where possible.
    pub(crate) zone: String,
    /// Whether metadata members create the cluster where there is none, as soon as all that `metadata` names answer.
    pub(crate) create_cluster: bool,
    /// Copies of each shard: 3 in a cluster, 1 in a single process; used when the cluster is created.
    pub(crate) replicas: Option<u32>,
    /// Copies that must be in sync for a write: 2 in a cluster, 1 in a single process; used when the cluster is created.
    pub(crate) min_insync: Option<u32>,
    /// Parts that the key space is cut into; fixed when the cluster is created.
    pub(crate) shards: u32,
    /// How long data is kept (30d, 12h, …); 0 keeps everything.
    pub(crate) retention: HumanDuration,
    /// Other times to keep data, by name, as {short: 3d, long: 400d}; limits say which tenant is in which class.
    #[schemars(extend("x-value" = "{NAME: DURATION,…}"))]
    pub(crate) retention_classes: BTreeMap<String, HumanDuration>,
    /// Log records to keep for a shorter time, by a query that they pass, as [{selector: '{app="shop"}', period: 7d}].
    #[schemars(extend("x-value" = "[{selector: QUERY, period: DURATION},…]"))]
    pub(crate) retention_logs: Vec<LogRetention>,
    /// How long a data node may be away before its copies are made elsewhere.
    pub(crate) node_gone_after: HumanDuration,
    /// Memory for data and requests (4GiB, 500MiB, …); auto takes half of the machine's.
    #[schemars(with = "ByteSize")]
    pub(crate) memory_limit: MemoryLimit,
    /// Store Tricord's own metrics, traces and logs, under tenant `tricord`.
    pub(crate) own_telemetry: bool,
    /// Time between two writes of own metrics and traces.
    pub(crate) own_telemetry_interval: HumanDuration,
    /// Log filter, for instance info,tricord_querier=debug.
    pub(crate) log: String,
    /// Log lines for people (text) or machines (json).
    pub(crate) log_format: LogFormat,
    /// The ingester's section.
    pub(crate) ingester: tricord_ingester::Config,
    /// The data node's section.
    pub(crate) querier: tricord_querier::Config,
    /// The query proxy's section.
    pub(crate) proxy: tricord_proxy::Config,
    /// How rules are evaluated.
    pub(crate) rules: tricord_ruler::Config,
    /// The metadata member's section.
    pub(crate) metadata_service: tricord_metadata::Config,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            http_listen: "127.0.0.1:7300".into(),
            otlp_grpc_listen: "127.0.0.1:4317".into(),
            otlp_http_listen: "127.0.0.1:4318".into(),
            syslog_listen: String::new(),
            web_config: PathBuf::new(),
            access: PathBuf::new(),
            log_rules: PathBuf::new(),
            trace_rules: PathBuf::new(),
            traces_full_retention: HumanDuration::from_days(1),
            rule_files: Vec::new(),
            alertmanager: Vec::new(),
            alerting_config: PathBuf::new(),
            external_url: String::new(),
            rpc_listen: "127.0.0.1:7301".into(),
            rpc_tls: PathBuf::new(),
            data_dir: "./tricord-data".into(),
            metadata: Vec::new(),
            advertise: String::new(),
            zone: String::new(),
            create_cluster: false,
            replicas: None,
            min_insync: None,
            shards: 64,
            retention: HumanDuration::from_days(30),
            retention_classes: BTreeMap::new(),
            retention_logs: Vec::new(),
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
            metadata_service: Default::default(),
        }
    }
}

impl Settings {
    /// Replaces the passwords in all settings that hold URLs. Returns whether there were any.
    pub(crate) fn redact_passwords(&mut self) -> bool {
        let mut has_passwords = false;
        for url in self.alertmanager.iter_mut().chain([&mut self.external_url]) {
            let redacted = redact_url(url);
            has_passwords |= redacted != *url;
            *url = redacted;
        }
        has_passwords
    }

    /// The settings as a file that gives the same ones again.
    pub fn to_yaml(&self) -> Result<String> {
        Ok(serde_yaml_ng::to_string(self)?)
    }
}

/// What a process may take of the machine's memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemoryLimit {
    /// Half of it.
    Auto,
    Size(ByteSize),
}

impl MemoryLimit {
    /// In bytes.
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
        read_scalar(deserializer)
    }
}

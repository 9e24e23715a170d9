//! The `--kafka-config` file: topics, TLS, SASL and librdkafka's properties.

#[cfg(test)]
mod tests;
mod topic;

use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::BaseConsumer;
use rdkafka::error::KafkaError;
use serde::{Deserialize, Deserializer};
use tricord_model::HumanDuration;

use self::topic::TopicSection;
pub use self::topic::{FieldNames, MessageFormat, TopicConfig};

const DEFAULT_GROUP: &str = "tricord";
/// A longer round would delay rebalances and shutdowns.
const MAX_COMMIT_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum size of a fetch before decompression.
const MAX_FETCH_BYTES: u64 = 4 << 20;
/// The highest ratio of gzip, which exceeds those of LZ4 and Snappy.
const MAX_COMPRESSION_RATIO: u64 = 1032;

/// The properties that differ from librdkafka's defaults. The file can override them.
const DEFAULT_PROPERTIES: [(&str, &str); 11] = [
    ("client.id", "tricord"),
    // Topics differ in volume, so each must be spread evenly. The sticky strategy balances only the total count.
    ("partition.assignment.strategy", "roundrobin"),
    // The partitions of a crashed ingester must move while the shards can still detect its last batches.
    ("session.timeout.ms", "10000"),
    ("heartbeat.interval.ms", "1000"),
    ("reconnect.backoff.max.ms", "2000"),
    ("socket.keepalive.enable", "true"),
    // New topics and partitions are found at this interval.
    ("topic.metadata.refresh.interval.ms", "10000"),
    // This bounds the decompressed messages that wait. `limit_fetches` bounds those of the next fetch.
    ("queued.max.messages.kbytes", "16384"),
    // For a consumer, this is only the minimum of `fetch.max.bytes`. Larger messages are still fetched.
    ("message.max.bytes", "65536"),
    // The default would stop fetching for a second whenever the queue is full.
    ("fetch.queue.backoff.ms", "10"),
    ("statistics.interval.ms", "2000"),
];

/// With Kafka 4's `group.protocol: consumer`, the broker sets these, and librdkafka rejects them.
const CLASSIC_PROTOCOL_PROPERTIES: [&str; 3] =
    ["partition.assignment.strategy", "session.timeout.ms", "heartbeat.interval.ms"];

/// The properties that the file must not set, each with the reason.
const RESERVED_PROPERTIES: [(&str, &str); 7] = [
    ("bootstrap.servers", "use --kafka-brokers"),
    ("metadata.broker.list", "use --kafka-brokers"),
    ("group.id", "use the top-level key group"),
    (
        "auto.offset.reset",
        "it would lose messages; to skip a backlog, run kafka-consumer-groups.sh --reset-offsets",
    ),
    ("enable.auto.commit", "Tricord commits offsets after the data is durable"),
    ("enable.auto.offset.store", "Tricord commits offsets after the data is durable"),
    ("enable.partition.eof", "Tricord does not use this event"),
];

/// An invalid configuration.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// Reads a file that the configuration refers to, or returns the reason why it cannot.
type ReadFile<'a> = &'a dyn Fn(&Path) -> Result<String, String>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ConfigFile {
    group: Option<String>,
    commit_interval: Option<HumanDuration>,
    topics: Option<Vec<TopicSection>>,
    #[serde(deserialize_with = "enabled_if_present")]
    tls: Option<TlsSection>,
    sasl: Option<SaslSection>,
    #[serde(deserialize_with = "tricord_yaml::null_as_default")]
    properties: BTreeMap<String, String>,
}

/// Makes an empty `tls:` enable TLS instead of being ignored.
fn enabled_if_present<'de, D: Deserializer<'de>>(input: D) -> Result<Option<TlsSection>, D::Error> {
    tricord_yaml::null_as_default(input).map(Some)
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct TlsSection {
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    insecure_skip_verify: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SaslSection {
    mechanism: String,
    username: String,
    password: Option<String>,
    password_file: Option<PathBuf>,
}

/// A consumer's configuration. It includes the contents of the certificate and password files, so a rotation
/// changes it.
#[derive(Clone, PartialEq)]
pub struct KafkaConfig {
    pub(crate) topics: Vec<Arc<TopicConfig>>,
    /// The minimum duration of a round.
    pub(crate) commit_interval: Duration,
    properties: BTreeMap<String, String>,
}

impl Default for KafkaConfig {
    /// Returns the configuration for the OpenTelemetry Collector's default topics.
    fn default() -> Self {
        let mut config = Self {
            topics: topic::collector_topics(),
            commit_interval: Duration::ZERO,
            properties: BTreeMap::new(),
        };
        for (name, value) in DEFAULT_PROPERTIES {
            config.set(name, value);
        }
        config
    }
}

impl KafkaConfig {
    /// Parses the file's text, and reads the files that it refers to.
    ///
    /// # Errors
    /// If the text is invalid, or a file cannot be read.
    pub fn parse(text: &str, read_file: ReadFile<'_>) -> Result<Self, ConfigError> {
        let file: Option<ConfigFile> =
            tricord_yaml::from_str(text).map_err(|error| ConfigError(error.to_string()))?;
        Self::from_file(file.unwrap_or_default(), read_file).map_err(ConfigError)
    }

    /// Checks the properties and certificates by creating a client that has no brokers.
    ///
    /// # Errors
    /// If librdkafka rejects the configuration.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let mut largest = self.clone();
        largest.limit_fetches(u64::MAX);

        let mut config = largest.client_config();
        config.remove("group.id").set_log_level(RDKafkaLogLevel::Emerg);

        match config.create::<BaseConsumer>() {
            Ok(_) => Ok(()),
            // The error's own message includes the value, which may be a secret.
            Err(KafkaError::ClientConfig(_, description, ..)) => {
                Err(ConfigError(format!("properties: {description}")))
            }
            Err(KafkaError::ClientCreation(description)) => Err(ConfigError(description)),
            Err(error) => Err(ConfigError(error.to_string())),
        }
    }

    /// Returns the topics to consume.
    #[must_use]
    pub fn topics(&self) -> &[Arc<TopicConfig>] {
        &self.topics
    }

    /// Makes a fetch so small that it decompresses to at most `max_bytes`, unless the file sets its size. librdkafka
    /// decompresses a whole response at once, and has no limit for the result.
    pub(crate) fn limit_fetches(&mut self, max_bytes: u64) {
        let bytes =
            (max_bytes / MAX_COMPRESSION_RATIO).min(MAX_FETCH_BYTES).max(self.number("message.max.bytes"));
        self.properties.entry("fetch.max.bytes".to_owned()).or_insert_with(|| bytes.to_string());
    }

    /// Returns the size of librdkafka's queue and of one fetch, before decompression.
    pub(crate) fn prefetch_bytes(&self) -> u64 {
        self.number("queued.max.messages.kbytes") * 1024 + self.number("fetch.max.bytes")
    }

    fn number(&self, property: &str) -> u64 {
        self.properties.get(property).and_then(|text| text.parse::<u32>().ok()).map_or(0, u64::from)
    }

    pub(crate) fn client_config(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set_log_level(RDKafkaLogLevel::Warning);
        config.set("group.id", DEFAULT_GROUP);
        config.set("auto.offset.reset", "earliest");
        config.set("enable.auto.commit", "false");
        config.set("enable.auto.offset.store", "false");
        config.extend(self.properties.clone());
        config
    }

    fn from_file(file: ConfigFile, read_file: ReadFile<'_>) -> Result<Self, String> {
        let mut config = Self::default();
        if let Some(topics) = file.topics {
            config.set_topics(topics)?;
        }
        if let Some(group) = file.group.filter(|group| !group.is_empty()) {
            config.set("group.id", group);
        }

        let protocol = match (&file.sasl, &file.tls) {
            (None, None) => "plaintext",
            (None, Some(_)) => "ssl",
            (Some(_), None) => "sasl_plaintext",
            (Some(_), Some(_)) => "sasl_ssl",
        };
        config.set("security.protocol", protocol);
        if let Some(tls) = file.tls {
            config.set_tls(tls, read_file).map_err(|error| format!("tls: {error}"))?;
        }
        if let Some(sasl) = file.sasl {
            config.set_sasl(sasl, read_file).map_err(|error| format!("sasl: {error}"))?;
        }

        if let Some((name, reason)) =
            RESERVED_PROPERTIES.iter().find(|(name, _)| file.properties.contains_key(*name))
        {
            return Err(format!("properties: {name} cannot be set; {reason}"));
        }
        if file.properties.get("group.protocol").is_some_and(|name| name.eq_ignore_ascii_case("consumer")) {
            config.properties.retain(|name, _| !CLASSIC_PROTOCOL_PROPERTIES.contains(&name.as_str()));
        }
        config.properties.extend(file.properties);

        config.commit_interval = file
            .commit_interval
            .map_or(Duration::ZERO, |interval| Duration::from_millis(interval.as_millis()));
        if config.commit_interval > MAX_COMMIT_INTERVAL {
            return Err(format!("commit_interval must not exceed {MAX_COMMIT_INTERVAL:?}"));
        }
        Ok(config)
    }

    fn set_topics(&mut self, sections: Vec<TopicSection>) -> Result<(), String> {
        if sections.is_empty() {
            return Err(
                "topics is empty; list a topic, or remove the key to use the default topics".to_owned()
            );
        }

        self.topics = sections.into_iter().map(TopicSection::resolve).collect::<Result<_, _>>()?;
        let mut names = HashSet::new();
        match self.topics.iter().find(|topic| !names.insert(&topic.name)) {
            Some(topic) => Err(format!("topic {:?} is listed twice", topic.name)),
            None => Ok(()),
        }
    }

    fn set_tls(&mut self, tls: TlsSection, read_file: ReadFile<'_>) -> Result<(), String> {
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            return Err("cert_file and key_file must be set together".to_owned());
        }

        let files = [
            ("ssl.ca.pem", tls.ca_file),
            ("ssl.certificate.pem", tls.cert_file),
            ("ssl.key.pem", tls.key_file),
        ];
        for (property, path) in files {
            if let Some(path) = path {
                self.set(property, read_file(&path)?);
            }
        }

        if tls.insecure_skip_verify {
            self.set("enable.ssl.certificate.verification", "false");
            self.set("ssl.endpoint.identification.algorithm", "none");
        }
        Ok(())
    }

    fn set_sasl(&mut self, sasl: SaslSection, read_file: ReadFile<'_>) -> Result<(), String> {
        let mechanism = sasl.mechanism.to_ascii_uppercase();
        if !matches!(mechanism.as_str(), "PLAIN" | "SCRAM-SHA-256" | "SCRAM-SHA-512") {
            return Err(format!(
                "unsupported mechanism {:?}; use PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512",
                sasl.mechanism
            ));
        }

        let password = match (sasl.password, sasl.password_file) {
            (Some(password), None) => password,
            (None, Some(path)) => read_file(&path)?.trim_end_matches(['\r', '\n']).to_owned(),
            _ => return Err("set either password or password_file".to_owned()),
        };

        self.set("sasl.mechanisms", mechanism);
        self.set("sasl.username", sasl.username);
        self.set("sasl.password", password);
        Ok(())
    }

    fn set(&mut self, name: &str, value: impl Into<String>) {
        self.properties.insert(name.to_owned(), value.into());
    }
}

//! The `--kafka-config` file.

use std::path::Path;

use anyhow::Result;
use tricord_kafka::KafkaConfig;

use crate::config::file::{self, WatchedFile};

/// The `--kafka-config` file.
pub(crate) type KafkaConfigFile = WatchedFile<KafkaConfig>;

impl file::FileContent for KafkaConfig {
    type ParsedConfig = Self;
    const DESCRIPTION: &'static str = "Kafka configuration";

    fn read(path: &Path) -> Result<Self> {
        let directory = path.parent().unwrap_or(path);
        let read_file = |name: &Path| {
            let path = directory.join(name);
            file::read_text(&path).map_err(|error| format!("cannot read {}: {error}", path.display()))
        };
        Ok(Self::parse(&file::read_text(path)?, &read_file)?)
    }

    fn parse(&self) -> Result<Self> {
        self.validate()?;
        Ok(self.clone())
    }
}

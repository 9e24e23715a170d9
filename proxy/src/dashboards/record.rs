//! The storage format of a dashboard: one object of the configuration store with its recent versions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use tricord_engine::Error;
use tricord_metadata_client::StoredObject;
use tricord_metadata_client::namespaces::{DASHBOARDS, Namespace};

use super::document::DashboardDocument;

const MAX_VERSIONS: usize = 10;
/// Previous versions are kept only within this size, because every change rewrites the whole object.
const MAX_HISTORY_BYTES: usize = 512 << 10;
const COMPRESSION_LEVEL: i32 = 9;

/// The fields by which dashboards are listed.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DashboardSummary {
    pub(crate) uid: String,
    pub(crate) title: String,
    pub(crate) tags: Vec<String>,
    pub(crate) folder: String,
}

impl DashboardSummary {
    pub(super) fn new(document: &DashboardDocument, folder: String) -> Self {
        Self { uid: document.uid(), title: document.title(), tags: document.tags(), folder }
    }
}

/// Describes one change of a dashboard.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct DashboardChange {
    pub(crate) time_ms: i64,
    pub(crate) author: String,
    pub(crate) message: String,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct DashboardVersion {
    pub(crate) number: u64,
    pub(crate) change: DashboardChange,
    /// The JSON, compressed with zstd and encoded in Base64.
    content: String,
}

impl DashboardVersion {
    pub(super) fn encode(document: &DashboardDocument, change: DashboardChange) -> Result<Self, Error> {
        let compress = || zstd::encode_all(serde_json::to_vec(document)?.as_slice(), COMPRESSION_LEVEL);
        let compressed = compress().map_err(|error| Error::Internal(error.to_string()))?;
        Ok(Self { number: document.version(), change, content: BASE64.encode(compressed) })
    }

    pub(crate) fn decode(&self) -> Result<DashboardDocument, Error> {
        let corrupt = |error: &dyn std::error::Error| Error::Internal(format!("corrupt dashboard: {error}"));
        let compressed = BASE64.decode(&self.content).map_err(|error| corrupt(&error))?;
        let json = zstd::decode_all(compressed.as_slice()).map_err(|error| corrupt(&error))?;
        DashboardDocument::parse_stored(&String::from_utf8_lossy(&json), "")
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct DashboardRecord {
    pub(crate) summary: DashboardSummary,
    /// The newest is first.
    pub(crate) versions: Vec<DashboardVersion>,
    /// A deleted dashboard is kept for some time, so that it can be restored.
    pub(crate) deleted_ms: Option<i64>,
}

impl StoredObject for DashboardRecord {
    const NAMESPACE: &'static Namespace = &DASHBOARDS;
}

impl DashboardRecord {
    pub(super) fn latest_number(&self) -> u64 {
        self.versions.first().map_or(0, |version| version.number)
    }

    /// Adds the newest version, and drops the oldest ones. The replaced version is always kept.
    pub(super) fn push(&mut self, version: DashboardVersion) {
        self.versions.insert(0, version);

        let mut bytes = 0;
        let fitting = self.versions.iter().take(MAX_VERSIONS).take_while(|version| {
            bytes += version.content.len();
            bytes <= MAX_HISTORY_BYTES
        });
        let count = fitting.count().max(2);
        self.versions.truncate(count);
    }
}

//! A block's `meta.json`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::external_labels::ExternalLabels;
use crate::error::Error;

const MAX_FILE_BYTES: u64 = 16 << 20;
/// A block that claims to cover more than 100 years is corrupt, and reading its slices would never finish.
const MAX_DURATION_MS: u64 = 100 * 365 * 86_400_000;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct BlockMeta {
    #[serde(skip)]
    pub(super) dir: PathBuf,
    #[serde(skip)]
    pub(super) external_labels: ExternalLabels,
    /// Names of external labels that the import drops. The series' own labels with these names are kept.
    #[serde(skip)]
    pub(super) dropped_external_names: Vec<String>,
    pub(super) ulid: String,
    pub(super) min_time: i64,
    /// Exclusive.
    pub(super) max_time: i64,
    #[serde(default)]
    pub(super) stats: BlockStats,
    version: u32,
    #[serde(default)]
    compaction: CompactionMeta,
    #[serde(default)]
    thanos: ThanosMeta,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct BlockStats {
    pub(super) num_samples: u64,
    pub(super) num_series: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct CompactionMeta {
    deletable: bool,
    parents: Vec<ParentBlock>,
}

#[derive(Debug, Deserialize)]
struct ParentBlock {
    ulid: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct ThanosMeta {
    labels: Option<BTreeMap<String, String>>,
    downsample: DownsampleMeta,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DownsampleMeta {
    resolution: i64,
}

impl BlockMeta {
    pub(super) fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join("meta.json");
        let bytes = tricord_file_io::read_limited(&path, MAX_FILE_BYTES)?;
        let meta: Self =
            serde_json::from_slice(&bytes).map_err(|error| Error::corrupt(error).at(path.display()))?;
        if meta.version != 1 {
            return Err(
                Error::Unsupported(format!("unsupported version {}", meta.version)).at(path.display())
            );
        }
        if meta.max_time < meta.min_time || meta.max_time.abs_diff(meta.min_time) > MAX_DURATION_MS {
            return Err(Error::corrupt("invalid time range").at(path.display()));
        }
        let external_labels = ExternalLabels::new(meta.thanos.labels.clone().unwrap_or_default());
        Ok(Self { dir: dir.to_owned(), external_labels, ..meta })
    }

    /// Calls `consume` with the labels of a series that the filter applies to, which include the external labels,
    /// and with the labels that must be kept.
    pub(super) fn with_series<T>(
        &self,
        series: &[(&str, &str)],
        consume: impl FnOnce(&[(&str, &str)], &[(&str, &str)]) -> T,
    ) -> T {
        let is_kept = |label: &(&str, &str)| self.dropped_external_names.iter().any(|name| name == label.0);
        if !series.iter().any(is_kept) {
            return self.external_labels.with_series(series, |labels| consume(labels, &[]));
        }

        let (kept, others): (Vec<_>, Vec<_>) = series.iter().copied().partition(is_kept);
        self.external_labels.with_series(&others, |labels| consume(labels, &kept))
    }

    pub(super) fn is_downsampled(&self) -> bool {
        self.thanos.downsample.resolution != 0
    }

    /// Returns whether both blocks have the same external labels and share some of their time range.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let start_ms = self.min_time.max(other.min_time);
        let end_ms = self.max_time.min(other.max_time);
        start_ms < end_ms && self.external_labels == other.external_labels
    }

    /// Returns the IDs of the blocks that Prometheus would delete because of this metadata.
    pub(super) fn obsolete_ids(&self) -> Vec<String> {
        // Thanos and Mimir can split a block by series, so one output does not replace its inputs.
        let parents = self.compaction.parents.iter().filter(|_| self.thanos.labels.is_none());
        let own_id = self.compaction.deletable.then(|| self.ulid.clone());
        parents.map(|parent| parent.ulid.clone()).chain(own_id).collect()
    }
}

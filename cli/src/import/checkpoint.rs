//! The checkpoint file, from which an interrupted import resumes.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tricord_import::SourcePosition;
use tricord_import::probe::ProbeSet;

const MAX_FILE_BYTES: u64 = 16 << 20;

/// The acknowledged progress of an import, including that of earlier runs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct ImportState {
    pub(super) position: SourcePosition,
    pub(super) imported: u64,
    pub(super) rejected: u64,
    /// The first distinct reasons for rejections.
    pub(super) reasons: Vec<String>,
    /// Identifies the cluster that acknowledged the samples, if it reported that.
    pub(super) cluster_hash: Option<u32>,
    /// The acknowledged samples to read back.
    #[serde(default)]
    pub(super) probes: ProbeSet,
}

impl Default for ImportState {
    fn default() -> Self {
        Self {
            position: SourcePosition::START,
            imported: 0,
            rejected: 0,
            reasons: Vec::new(),
            cluster_hash: None,
            probes: ProbeSet::default(),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct CheckpointContents {
    import_id: String,
    state: ImportState,
}

pub(super) struct CheckpointFile {
    path: PathBuf,
    /// A hash of the source, the destination, the tenant and the options.
    import_id: String,
}

impl CheckpointFile {
    /// Locates the checkpoint of the import that `identity` describes. `source_dir` must be canonical.
    pub(super) fn new(path: Option<&Path>, identity: &str, source_dir: Option<&Path>) -> Result<Self> {
        let import_id = format!("{:032x}", xxhash_rust::xxh3::xxh3_128(identity.as_bytes()));
        let path = match path {
            Some(path) => std::path::absolute(path).context("--checkpoint")?,
            None => state_dir()?.join(format!("import-{import_id}.json")),
        };
        let existing_parent = path.ancestors().skip(1).find_map(|dir| dir.canonicalize().ok());
        ensure!(
            !existing_parent.zip(source_dir).is_some_and(|(parent, source)| parent.starts_with(source)),
            "the checkpoint {} is in the source directory; choose another file with --checkpoint",
            path.display()
        );
        Ok(Self { path, import_id })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the saved state, or `None` if the file does not exist.
    pub(super) fn load(&self) -> Result<Option<ImportState>> {
        let bytes = match tricord_file_io::read_limited(&self.path, MAX_FILE_BYTES) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            result => result?,
        };
        let path = self.path.display();
        let contents: CheckpointContents = serde_json::from_slice(&bytes)
            .with_context(|| format!("{path} is not a valid checkpoint; delete it to start over"))?;
        ensure!(
            contents.import_id == self.import_id,
            "the checkpoint {path} belongs to a different source, server, tenant or options; delete it to start over"
        );
        Ok(Some(contents.state))
    }

    pub(super) fn save(&self, state: &ImportState) -> Result<()> {
        let contents = CheckpointContents { import_id: self.import_id.clone(), state: state.clone() };
        let bytes = serde_json::to_vec(&contents)?;
        let created = self.path.parent().map_or(Ok(()), std::fs::create_dir_all);
        created.and_then(|()| tricord_file_io::replace(&self.path, &bytes)).with_context(|| {
            format!(
                "cannot write the checkpoint {}; choose another file with --checkpoint",
                self.path.display()
            )
        })
    }

    pub(super) fn remove(&self) -> Result<()> {
        std::fs::remove_file(&self.path)
            .with_context(|| format!("cannot remove the checkpoint {}", self.path.display()))
    }
}

fn state_dir() -> Result<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let dir = variable("XDG_STATE_HOME").or_else(|| Some(variable("HOME")?.join(".local/state")));
    Ok(dir
        .context("neither XDG_STATE_HOME nor HOME is set; choose a file with --checkpoint")?
        .join("tricord"))
}

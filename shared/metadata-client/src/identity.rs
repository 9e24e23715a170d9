//! A node's identity: its node ID, cluster ID and a random token, stored in one file in its data directory.
//!
//! The identity is stored only on disk, so a node that loses its disk becomes a new node, and a disk that is
//! moved keeps its node. The token is written before the first registration, so that a crash during
//! registration does not allocate a second ID.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tricord_model::NodeId;
use tricord_routing::FORMAT_LEVEL;
use tricord_wire::proto::metadata::{NodeAddress, RegisterRequest};

const FILE_NAME: &str = "identity.json";

/// An error reading or writing the identity file.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file system operation failed.
    #[error("identity file {path}: {source}")]
    Io {
        /// Path of the identity file.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The file cannot be parsed.
    #[error(
        "identity file {path} is corrupt ({reason}); restore it, or empty the data directory to join as \
         a new node"
    )]
    Corrupt {
        /// Path of the identity file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
}

/// The persistent identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The ID that the metadata service assigned, or 0 before registration.
    pub node_id: NodeId,
    /// The cluster that the node belongs to. Empty before registration.
    pub cluster_id: String,
    /// Random value generated with the identity. It makes registration idempotent.
    pub token: String,
}

impl NodeIdentity {
    /// Generates a new, unregistered identity.
    #[must_use]
    pub fn generate() -> Self {
        Self { node_id: NodeId(0), cluster_id: String::new(), token: uuid::Uuid::new_v4().to_string() }
    }

    /// Returns whether the metadata service has assigned a node ID.
    #[must_use]
    pub fn is_registered(&self) -> bool {
        self.node_id.0 != 0
    }

    /// Builds the request that registers this node at `address`.
    pub(crate) fn register_request(&self, address: &NodeAddress) -> RegisterRequest {
        RegisterRequest {
            node: self.node_id.0,
            cluster_id: self.cluster_id.clone(),
            token: self.token.clone(),
            address: Some(address.clone()),
            format_level: FORMAT_LEVEL,
        }
    }

    /// Reads the identity from a data directory. Returns `None` if there is no identity file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn load(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = dir.join(FILE_NAME);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| IdentityError::Corrupt { path, reason: error.to_string() })
    }

    /// Reads the identity from a data directory, or generates and stores a new identity if there is none.
    ///
    /// # Errors
    /// Same as [`NodeIdentity::load`] and [`NodeIdentity::store`].
    pub fn load_or_generate(dir: &Path) -> Result<Self, IdentityError> {
        if let Some(identity) = Self::load(dir)? {
            return Ok(identity);
        }
        let identity = Self::generate();
        identity.store(dir)?;
        Ok(identity)
    }

    /// Writes the identity durably and atomically. After a crash, the file has either the old or the new
    /// contents.
    ///
    /// # Errors
    /// Fails if the directory or file cannot be written.
    pub fn store(&self, dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE_NAME);
        let write = || {
            fs::create_dir_all(dir)?;
            tricord_file_io::replace(&path, &serde_json::to_vec_pretty(self)?)
        };
        write().map_err(|source: io::Error| IdentityError::Io { path: path.clone(), source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_persists_across_loads() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("deep/er");
        let generated = NodeIdentity::load_or_generate(&dir).unwrap();
        assert!(!generated.is_registered());
        assert_eq!(NodeIdentity::load_or_generate(&dir).unwrap(), generated);
        let registered = NodeIdentity { node_id: NodeId(4), cluster_id: "c".into(), ..generated };
        registered.store(&dir).unwrap();
        assert_eq!(NodeIdentity::load(&dir).unwrap().unwrap(), registered);
    }

    #[test]
    fn rejects_corrupt_identity_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE_NAME), b"{\"node_id\":").unwrap();
        assert!(matches!(NodeIdentity::load_or_generate(dir.path()), Err(IdentityError::Corrupt { .. })));
    }
}

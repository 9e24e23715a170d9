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
use tricord_wire::proto::metadata::{NodeAddress, RegisterRequest};

const FILE: &str = "identity.json";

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
        "identity file {path} is damaged ({reason}); restore it, or empty the data directory to join as a new node"
    )]
    Damaged {
        /// Path of the identity file.
        path: PathBuf,
        /// The parse error.
        reason: String,
    },
}

/// The persistent identity of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The ID that the metadata service assigned, or 0 before registration.
    pub node_id: NodeId,
    /// The cluster that the node belongs to. Empty before registration.
    pub cluster_id: String,
    /// Random value generated with the identity. It makes registration idempotent.
    pub token: String,
}

impl Identity {
    /// Generates a new, unregistered identity.
    #[must_use]
    pub fn mint() -> Self {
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
        }
    }

    /// Reads the identity from a data directory. Returns `None` if there is no identity file.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn load(dir: &Path) -> Result<Option<Self>, IdentityError> {
        let path = dir.join(FILE);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::Io { path, source }),
        };
        serde_json::from_slice(&bytes)
            .map(Some)
            .map_err(|error| IdentityError::Damaged { path, reason: error.to_string() })
    }

    /// Reads the identity from a data directory, or generates and stores a new identity if there is none.
    ///
    /// # Errors
    /// Same as [`NodeIdentity::load`] and [`NodeIdentity::store`].
    pub fn load_or_mint(dir: &Path) -> Result<Self, IdentityError> {
        if let Some(identity) = Self::load(dir)? {
            return Ok(identity);
        }
        let identity = Self::mint();
        identity.store(dir)?;
        Ok(identity)
    }

    /// Writes the identity durably and atomically. After a crash, the file has either the old or the new
    /// contents.
    ///
    /// # Errors
    /// Fails if the directory or file cannot be written.
    pub fn store(&self, dir: &Path) -> Result<(), IdentityError> {
        let path = dir.join(FILE);
        let write = || {
            fs::create_dir_all(dir)?;
            tricord_files::replace(&path, &serde_json::to_vec_pretty(self)?)
        };
        write().map_err(|source: io::Error| IdentityError::Io { path: path.clone(), source })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_token_stays() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().join("deep/er");
        let minted = Identity::load_or_mint(&dir).unwrap();
        assert!(!minted.is_registered());
        assert_eq!(Identity::load_or_mint(&dir).unwrap(), minted);
        let registered = Identity { node_id: NodeId(4), cluster_id: "c".into(), ..minted };
        registered.store(&dir).unwrap();
        assert_eq!(Identity::load(&dir).unwrap().unwrap(), registered);
    }

    #[test]
    fn a_damaged_file_is_not_taken_for_a_new_node() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), b"{\"node_id\":").unwrap();
        assert!(matches!(Identity::load_or_mint(dir.path()), Err(IdentityError::Damaged { .. })));
    }
}

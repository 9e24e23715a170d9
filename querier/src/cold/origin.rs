//! Distinguishes a copied data directory from a moved one, if its original is on the same machine.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tricord_model::NodeId;

const FILE_NAME: &str = "origin.json";

/// The path at which a node's directory last ran with write access to cold storage.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct DirectoryOrigin {
    cluster_id: String,
    node: NodeId,
    path: PathBuf,
}

fn read_origin(dir: &Path) -> Option<DirectoryOrigin> {
    serde_json::from_slice(&std::fs::read(dir.join(FILE_NAME)).ok()?).ok()
}

/// Returns the directory from which `dir` was copied, if it still exists. Otherwise records `dir` as the original.
pub(super) fn find_original(dir: &Path, cluster_id: &str, node: NodeId) -> std::io::Result<Option<PathBuf>> {
    let current = DirectoryOrigin { cluster_id: cluster_id.to_owned(), node, path: dir.canonicalize()? };

    if let Some(recorded) = read_origin(dir) {
        if recorded == current {
            return Ok(None);
        }
        // Another node may use the recorded path now, or the path may be a link to `dir`.
        let has_same_node = read_origin(&recorded.path).as_ref() == Some(&recorded);
        if has_same_node && file_id(&recorded.path)? != file_id(dir)? {
            return Ok(Some(recorded.path));
        }
    }

    tricord_file_io::replace(&dir.join(FILE_NAME), &serde_json::to_vec(&current)?)?;
    Ok(None)
}

/// Returns the device and inode numbers.
fn file_id(path: &Path) -> std::io::Result<(u64, u64)> {
    path.metadata().map(|metadata| (metadata.dev(), metadata.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_a_copy_only_while_its_original_exists() {
        let root = tempfile::tempdir().unwrap();
        let [first, second, third] = ["first", "second", "third"].map(|name| root.path().join(name));
        let is_copy = |dir: &Path| find_original(dir, "cluster", NodeId(1)).unwrap().is_some();
        std::fs::create_dir(&first).unwrap();
        assert!(!is_copy(&first));

        std::fs::create_dir(&second).unwrap();
        std::fs::copy(first.join(FILE_NAME), second.join(FILE_NAME)).unwrap();
        assert!(is_copy(&second));
        assert!(!is_copy(&first));

        find_original(&first, "other", NodeId(1)).unwrap();
        assert!(!is_copy(&second), "another cluster has reused the path");

        std::fs::rename(&second, &third).unwrap();
        std::os::unix::fs::symlink(&third, &second).unwrap();
        assert!(!is_copy(&third), "the old path is a link");
    }
}

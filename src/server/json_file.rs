//! Optional JSON files in the data directory, which carry settings from one start to the next.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::Result;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Parses the file, or returns `None` if it does not exist.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => Ok(Some(serde_json::from_slice(&result?)?)),
    }
}

/// Atomically replaces the file, unless it already contains `value`.
pub(super) fn write_if_changed(path: &Path, value: &impl Serialize) -> Result<()> {
    let bytes = serde_json::to_vec(value)?;
    if std::fs::read(path).is_ok_and(|stored| stored == bytes) {
        return Ok(());
    }
    Ok(tricord_file_io::replace(path, &bytes)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn replaces_only_a_file_with_other_content() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("VALUE");
        assert_eq!(read::<u32>(&path)?, None);

        write_if_changed(&path, &1)?;
        let inode = path.metadata()?.ino();
        write_if_changed(&path, &1)?;
        assert_eq!(path.metadata()?.ino(), inode);

        std::fs::write(&path, "corrupt")?;
        assert!(read::<u32>(&path).is_err());
        write_if_changed(&path, &2)?;
        assert_eq!(read(&path)?, Some(2));
        Ok(())
    }
}

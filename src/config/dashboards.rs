//! The `--dashboards` directory, whose JSON files become read-only dashboards.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use tricord_model::Tenant;
use tricord_model::text::decode_text;
use tricord_proxy::{DashboardDocument, ProvisionedDashboard};
use xxhash_rust::xxh3::xxh3_64;

use crate::config::file::{self, FileContent, WatchedFile};

/// Symbolic links are followed, so the depth also ends cycles.
const MAX_DEPTH: usize = 4;
const MAX_TOTAL_BYTES: usize = 64 << 20;

/// The JSON files of the directory by their relative paths. An unreadable file has the reason instead of its content.
#[derive(Clone, PartialEq)]
pub(crate) struct DashboardFiles {
    tenant: Tenant,
    files: BTreeMap<PathBuf, Result<Vec<u8>, String>>,
    total_bytes: usize,
}

/// The `--dashboards` directory.
pub(crate) type DashboardDirectory = WatchedFile<DashboardFiles>;

impl DashboardFiles {
    fn add_directory(&mut self, root: &Path, folder: &Path) -> Result<()> {
        for entry in std::fs::read_dir(root.join(folder))? {
            let name = entry?.file_name();
            let relative = folder.join(&name);
            let path = root.join(&relative);

            // A mounted ConfigMap has each file a second time, in a hidden directory.
            if name.as_encoded_bytes().starts_with(b".") {
                continue;
            }
            if path.is_dir() && relative.iter().count() < MAX_DEPTH {
                // An unreadable subdirectory, such as `lost+found`, is reported like an unreadable file.
                match std::fs::read_dir(&path) {
                    Ok(_) => self.add_directory(root, &relative)?,
                    Err(error) => drop(self.files.insert(relative, Err(error.to_string()))),
                }
            } else if path.is_file()
                && path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"))
            {
                let content = file::read_large(&path).map_err(|error| error.to_string());
                self.total_bytes += content.as_ref().map_or(0, Vec::len);
                ensure!(
                    self.total_bytes <= MAX_TOTAL_BYTES,
                    "the files exceed the limit of {MAX_TOTAL_BYTES} bytes"
                );
                self.files.insert(relative, content);
            }
        }
        Ok(())
    }
}

fn add_dashboard(
    dashboards: &mut BTreeMap<String, ProvisionedDashboard>,
    path: &Path,
    content: &Result<Vec<u8>, String>,
) -> Result<()> {
    let text = decode_text(content.as_ref().map_err(|reason| anyhow::anyhow!("{reason}"))?)?;
    let default_uid = format!("{:016x}", xxh3_64(path.as_os_str().as_encoded_bytes()));
    let document = DashboardDocument::parse(&text, &default_uid)?;

    let uid = document.uid();
    if dashboards.contains_key(&uid) {
        bail!("another file has the uid {uid:?}");
    }
    let folder = path.parent().map(|parent| parent.display().to_string()).unwrap_or_default();
    dashboards.insert(uid, ProvisionedDashboard { document, folder });
    Ok(())
}

impl FileContent for DashboardFiles {
    type ParsedConfig = (Tenant, BTreeMap<String, ProvisionedDashboard>);
    const DESCRIPTION: &'static str = "dashboard directory";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("dashboards".to_owned(), file::digest((&self.tenant, &self.files))))
    }

    fn read(path: &Path) -> Result<Self> {
        let argument = path.to_string_lossy();
        let (tenant, root) = file::split_tenant(&argument);

        let mut content = Self { tenant, files: BTreeMap::new(), total_bytes: 0 };
        content.add_directory(Path::new(root), Path::new(""))?;
        Ok(content)
    }

    /// Skips invalid files, because the dashboards of a directory often come from several teams.
    fn parse(&self) -> Result<Self::ParsedConfig> {
        let mut dashboards = BTreeMap::new();
        for (path, content) in &self.files {
            if let Err(error) = add_dashboard(&mut dashboards, path, content) {
                tracing::error!(file = %path.display(), %error, "skipping an invalid dashboard file");
            }
        }
        Ok((self.tenant.clone(), dashboards))
    }
}

/// Validates one file of the directory.
pub(crate) fn check_dashboard(path: &Path, text: &str) -> Result<()> {
    add_dashboard(&mut BTreeMap::new(), path, &Ok(text.into()))
}

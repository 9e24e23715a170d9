//! The files for TLS, authentication and authorization: `--web-config`, `--rpc-tls` and `--access`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_auth::{Access, WebConfig, WebRules};

use crate::config::file::{self, RulesFile};

/// The text of a web configuration and the certificates and keys that it references. A reload must compare
/// those too, because they change more often than the text.
#[derive(Clone, PartialEq)]
pub struct WebConfigContent {
    text: String,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

/// The `--web-config` file.
pub type WebConfigFile = RulesFile<WebConfigContent>;

impl file::Content for WebConfigContent {
    type Rules = WebRules;
    const NAME: &'static str = "web configuration";

    fn read(path: &Path) -> Result<Self> {
        let text = file::read_text(path)?;
        let mut files = BTreeMap::new();
        for named in WebConfig::read(&text)?.files() {
            let place = path.parent().unwrap_or(Path::new("")).join(named);
            let content = file::read(&place).with_context(|| format!("cannot read {}", place.display()))?;
            files.insert(named.to_owned(), content);
        }
        Ok(Self { text, files })
    }

    fn rules(&self) -> Result<WebRules> {
        Ok(WebConfig::read(&self.text)?.rules(&self.files)?)
    }
}

/// The content of `--rpc-tls`, which references the certificate that authenticates this process to its peers.
#[derive(Clone, PartialEq)]
pub(crate) struct PeersContent(WebConfigContent);

/// The `--rpc-tls` file.
pub(crate) type PeersFile = RulesFile<PeersContent>;

impl file::Content for PeersContent {
    type Rules = WebRules;
    const NAME: &'static str = "certificate for other processes";

    fn read(path: &Path) -> Result<Self> {
        WebConfigContent::read(path).map(Self)
    }

    fn rules(&self) -> Result<WebRules> {
        Ok(self.0.rules()?.for_peers()?)
    }
}

/// Loads the `--rpc-tls` file and uses its certificate for outgoing RPCs.
pub(crate) fn open_peers(path: &Path) -> Result<Option<PeersFile>> {
    let file = PeersFile::open(path)?;
    file.iter().filter_map(|file| file.rules.peer()).for_each(tricord_metadata_client::call_with);
    Ok(file)
}

/// The text of `--access`, which grants tenants and permissions to users and tokens.
#[derive(Clone, PartialEq)]
pub struct AccessText(String);

/// The `--access` file.
pub type AccessFile = RulesFile<AccessText>;

impl file::Content for AccessText {
    type Rules = Access;
    const NAME: &'static str = "tenants and rights of users";

    fn read(path: &Path) -> Result<Self> {
        Ok(Self(file::read_text(path)?))
    }

    fn rules(&self) -> Result<Access> {
        Ok(Access::read(&self.0)?)
    }
}

/// Returns whether the web configuration at `path` enables TLS. Returns false if the file cannot be loaded.
pub(crate) fn has_tls(path: &Path) -> bool {
    WebConfigFile::open(path).is_ok_and(|file| file.is_some_and(|file| file.rules.has_tls()))
}

//! The files for TLS, authentication and authorization: `--web-config`, `--rpc-tls` and `--access`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tricord_auth::{AccessPolicy, WebConfig, WebRules};

use crate::config::file::{self, WatchedFile};

/// The text of a web configuration and the certificates and keys that it references. A reload must compare
/// those too, because they change more often than the text.
#[derive(Clone, PartialEq)]
pub struct WebConfigContent {
    text: String,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

/// The `--web-config` file.
pub type WebConfigFile = WatchedFile<WebConfigContent>;

impl file::FileContent for WebConfigContent {
    type ParsedConfig = WebRules;
    const DESCRIPTION: &'static str = "web configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        // Certificates differ between hosts. A password cannot be guessed from the digest without the salt of its hash.
        let config = WebConfig::parse(&self.text).ok()?;
        Some(("basic_auth_users".to_owned(), file::optional_digest(config.password_hashes())))
    }

    fn read(path: &Path) -> Result<Self> {
        let text = file::read_text(path)?;
        let mut files = BTreeMap::new();
        for referenced in WebConfig::parse(&text)?.files() {
            let resolved = path.parent().unwrap_or(Path::new("")).join(referenced);
            let content =
                file::read(&resolved).with_context(|| format!("cannot read {}", resolved.display()))?;
            files.insert(referenced.to_owned(), content);
        }
        Ok(Self { text, files })
    }

    fn parse(&self) -> Result<WebRules> {
        Ok(WebConfig::parse(&self.text)?.build_rules(&self.files)?)
    }
}

/// The content of `--rpc-tls`, which references the certificate that authenticates this process to its peers.
#[derive(Clone, PartialEq)]
pub(crate) struct RpcTlsContent(WebConfigContent);

/// The `--rpc-tls` file.
pub(crate) type RpcTlsFile = WatchedFile<RpcTlsContent>;

impl file::FileContent for RpcTlsContent {
    type ParsedConfig = WebRules;
    const DESCRIPTION: &'static str = "RPC TLS configuration";

    fn read(path: &Path) -> Result<Self> {
        WebConfigContent::read(path).map(Self)
    }

    fn parse(&self) -> Result<WebRules> {
        Ok(self.0.parse()?.validate_for_peers()?)
    }
}

/// Loads the `--rpc-tls` file and uses its certificate for outgoing RPCs.
pub(crate) fn load_rpc_tls(path: &Path) -> Result<Option<RpcTlsFile>> {
    let file = RpcTlsFile::open(path)?;
    file.iter().filter_map(|file| file.parsed.peer_tls()).for_each(tricord_metadata_client::set_peer_tls);
    Ok(file)
}

/// The text of `--access`, which grants tenants and permissions to users and tokens.
#[derive(Clone, PartialEq)]
pub struct AccessContent(String);

/// The `--access` file.
pub type AccessFile = WatchedFile<AccessContent>;

impl file::FileContent for AccessContent {
    type ParsedConfig = AccessPolicy;
    const DESCRIPTION: &'static str = "access configuration";

    fn shared_digest(&self) -> Option<(String, u64)> {
        Some(("access".to_owned(), file::digest(AccessPolicy::describe_without_secrets(&self.0))))
    }

    fn read(path: &Path) -> Result<Self> {
        Ok(Self(file::read_text(path)?))
    }

    fn parse(&self) -> Result<AccessPolicy> {
        Ok(AccessPolicy::parse(&self.0)?)
    }
}

/// Returns whether the web configuration at `path` enables TLS. Returns false if the file cannot be loaded.
pub(crate) fn has_tls(path: &Path) -> bool {
    WebConfigFile::open(path).is_ok_and(|file| file.is_some_and(|file| file.parsed.has_tls()))
}

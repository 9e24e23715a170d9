//! The address of the API server and the credentials for it.

use std::path::{Path, PathBuf};

use reqwest::Url;
use serde::Deserialize;
use serde_json::{Value, json};
use tricord_http_client::{HttpSettings, with_http_client_fields};

use super::kubeconfig;
use crate::request::parse_base_url;

const SERVICE_ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const MAX_FILE_BYTES: u64 = 4 << 20;

/// How a source finds its API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ConnectionConfig {
    Direct(Box<ApiServer>),
    Kubeconfig(PathBuf),
    /// The pod's environment variables and service account.
    InCluster,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiServer {
    pub(super) url: Url,
    pub(super) http: HttpSettings,
}

with_http_client_fields! {
    /// A server and its HTTP client settings, which kubeconfig files and service accounts are translated to.
    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct ApiServerConfig {
        server: String,
    }
}

impl ConnectionConfig {
    /// Reads the kubeconfig or the environment. There is no default address.
    pub(super) fn resolve(&self) -> Result<ApiServer, String> {
        match self {
            Self::Direct(server) => Ok(ApiServer::clone(server)),
            Self::Kubeconfig(path) => {
                let dir = path.parent().unwrap_or(Path::new(""));
                let config = kubeconfig::translate(&read_text(path)?);
                let server = config.and_then(|config| ApiServer::from_config(config, dir));
                server.map_err(|error| format!("{}: {error}", path.display()))
            }
            Self::InCluster => {
                let variable = |name: &str| std::env::var(name).unwrap_or_default();
                in_cluster(&variable("KUBERNETES_SERVICE_HOST"), &variable("KUBERNETES_SERVICE_PORT"))
            }
        }
    }
}

impl ApiServer {
    /// Parses a URL, or `HOST:PORT` for plain HTTP.
    pub(super) fn new(url: &str, http: HttpSettings) -> Result<Self, String> {
        Ok(Self { url: parse_base_url(url, "http")?, http })
    }

    fn from_config(config: Value, dir: &Path) -> Result<Self, String> {
        let mut config: ApiServerConfig =
            serde_json::from_value(config).map_err(|error| error.to_string())?;
        let http = config.take_http_config().into_settings(dir)?;
        Self::new(&config.server, http)
    }
}

fn in_cluster(host: &str, port: &str) -> Result<ApiServer, String> {
    if host.is_empty() || port.is_empty() {
        return Err(
            "KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT are not set; outside a cluster, set \
                    api_server or kubeconfig_file, or --operator-kubeconfig for operator objects"
                .to_owned(),
        );
    }
    let server = if host.contains(':') {
        format!("https://[{host}]:{port}")
    } else {
        format!("https://{host}:{port}")
    };
    // The HTTP client rereads the token, which the kubelet rotates.
    let config = json!({"server": server, "bearer_token_file": "token", "tls_config": {"ca_file": "ca.crt"}});
    ApiServer::from_config(config, Path::new(SERVICE_ACCOUNT_DIR))
}

/// Returns the namespace of the pod that runs this process.
pub(super) fn read_own_namespace() -> Result<String, String> {
    let path = Path::new(SERVICE_ACCOUNT_DIR).join("namespace");
    match read_text(&path)?.trim() {
        "" => Err(format!("{} is empty", path.display())),
        name => Ok(name.to_owned()),
    }
}

fn read_text(path: &Path) -> Result<String, String> {
    let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES).map_err(|error| error.to_string())?;
    String::from_utf8(bytes).map_err(|_| format!("{} is not valid UTF-8", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_cluster_address_comes_only_from_the_environment() {
        assert!(in_cluster("", "443").unwrap_err().contains("KUBERNETES_SERVICE_HOST"));
        assert_eq!(in_cluster("::1", "6443").unwrap().url.as_str(), "https://[::1]:6443/");
    }
}

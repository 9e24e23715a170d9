//! Loads or creates the secret of the RPC port, and finds it for the commands on the server's machine.
//!
//! A command knows the server's address, but not its data directory. The RPC port therefore names the secret's file in a
//! header, together with a proof that it knows the content. The file's permissions decide who can use it.

use std::fs::Permissions;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use axum::http::Request;
use tokio::time::timeout;
use tonic::body::Body;
use tower::ServiceExt;
use tricord_auth::{
    OPTIONAL_RPC_SECRET_HEADER, PeerSecret, RPC_SECRET_FILE_HEADER, RPC_SECRET_HEADER, generate_secret,
    hash_secret,
};
use tricord_metadata_client::lazy_channel;
use tricord_model::text::decode_text;
use tricord_wire::{has_rpc_secret, set_rpc_secret};

use crate::config::Settings;
use crate::server::process::ProcessContext;

/// The name of a secret that Tricord has created.
pub(crate) const SECRET_FILE: &str = "rpc.secret";
const FILE_MODE: u32 = 0o600;
const MIN_SECRET_CHARS: usize = 32;
const MAX_FILE_BYTES: u64 = 1 << 10;
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the settings have a secret or a certificate for internal RPC.
pub(crate) fn has_rpc_credential(settings: &Settings) -> bool {
    !settings.rpc_secret_file.as_os_str().is_empty() || !settings.rpc_tls.as_os_str().is_empty()
}

/// Reads `rpc_secret_file` if it is set, and uses the secret for outgoing RPCs.
pub(crate) fn load(settings: &Settings) -> Result<Option<String>> {
    if settings.rpc_secret_file.as_os_str().is_empty() {
        return Ok(None);
    }

    let secret = read(&settings.rpc_secret_file)?;
    let header = if settings.rpc_secret_optional { OPTIONAL_RPC_SECRET_HEADER } else { RPC_SECRET_HEADER };
    set_rpc_secret(header, &secret)?;
    Ok(Some(secret))
}

/// Gives the RPC port and the outgoing RPCs their secret. `requires_auth` is whether clients must authenticate, as
/// far as the files and the data directory show.
pub(super) fn apply(
    process: &mut ProcessContext,
    is_single_process: bool,
    requires_auth: bool,
) -> Result<()> {
    let settings = &process.settings;
    let (secret, path) = match load(settings)? {
        Some(secret) => (secret, settings.rpc_secret_file.clone()),
        None if has_rpc_credential(settings) => return Ok(()),
        None if is_single_process => {
            let path = settings.data_dir.join(SECRET_FILE);
            // A full disk must not prevent the start, and a secret that is not stored still closes the port.
            let secret = read_or_create(&path).unwrap_or_else(|error| {
                tracing::warn!(error = format!("{error:#}"), "commands cannot use the RPC secret");
                generate_secret()
            });
            set_rpc_secret(OPTIONAL_RPC_SECRET_HEADER, &secret)?;
            (secret, path)
        }
        None if requires_auth => bail!(
            "clients must authenticate, so internal RPC needs a secret or a certificate; give all processes the \
             same --rpc-secret-file, which `openssl rand -hex 32` can generate, or set --rpc-tls"
        ),
        None => return Ok(()),
    };

    // A generated secret is required only with authentication, which a reload or the web UI can turn on.
    let is_configured = has_rpc_credential(settings);
    let is_optional = settings.rpc_secret_optional;
    let auth = process.client_auth.clone();
    let has_auth = move || auth.requires_authentication() || (requires_auth && auth.is_undecided());
    let is_required = move || !is_optional && (is_configured || has_auth());

    let proof = proof(&secret, &settings.rpc_listen);
    let file_header = format!("{proof} {}", std::path::absolute(path)?.display());
    let peer_secret = PeerSecret::new(&secret, &file_header, Box::new(is_required));
    process.peer_auth = process.peer_auth.with_peer_secret(peer_secret);
    Ok(())
}

/// Returns the secret at `path`, after creating it if the file is missing.
pub(crate) fn read_or_create(path: &Path) -> Result<String> {
    if !path.exists() {
        tricord_file_io::replace(path, format!("{}\n", generate_secret()).as_bytes())
            .and_then(|()| std::fs::set_permissions(path, Permissions::from_mode(FILE_MODE)))
            .with_context(|| format!("cannot create {}", path.display()))?;
    }
    read(path)
}

fn read(path: &Path) -> Result<String> {
    let bytes = tricord_file_io::read_limited(path, MAX_FILE_BYTES).context("RPC secret")?;
    let text = decode_text(&bytes).with_context(|| format!("RPC secret in {}", path.display()))?;
    let secret = text.trim();

    ensure!(
        secret.len() >= MIN_SECRET_CHARS && secret.bytes().all(|byte| byte.is_ascii_graphic()),
        "the RPC secret in {} must be one word of at least {MIN_SECRET_CHARS} ASCII characters; \
         `openssl rand -hex 32` generates one",
        path.display()
    );
    Ok(secret.to_owned())
}

/// Returns the value by which the server at `address` shows that it knows `secret`. It depends on the port, so that
/// another server on the machine cannot repeat it.
fn proof(secret: &str, address: &str) -> String {
    let port = address.rsplit_once(':').map_or("", |(_, port)| port);
    hash_secret(&format!("{port} {secret}"))
}

/// Uses the secret of one of the servers at `addresses` for outgoing RPCs, if that server runs on this machine and the user
/// may read its file. A failure is ignored, because the next RPC reports it.
pub(crate) async fn discover(addresses: &[String]) {
    for address in addresses {
        if !has_rpc_secret()
            && let Ok(Some(secret)) = timeout(DISCOVERY_TIMEOUT, find_secret(address)).await
        {
            let _ = set_rpc_secret(OPTIONAL_RPC_SECRET_HEADER, &secret);
        }
    }
}

async fn find_secret(address: &str) -> Option<String> {
    // Only an address of this machine can be bound.
    let mut resolved = tokio::net::lookup_host(address).await.ok()?;
    if !resolved.all(|address| address.ip().is_loopback() || UdpSocket::bind((address.ip(), 0)).is_ok()) {
        return None;
    }

    let response = lazy_channel(address).ok()?.oneshot(Request::new(Body::empty())).await.ok()?;
    read_named_file(response.headers().get(RPC_SECRET_FILE_HEADER)?.as_bytes(), address)
}

/// Returns the secret in the file that the server at `address` has named, unless that server does not know it.
fn read_named_file(file_header: &[u8], address: &str) -> Option<String> {
    let (claimed, path) = str::from_utf8(file_header).ok()?.split_once(' ')?;

    // Reading a pipe could block forever.
    let path = Some(Path::new(path)).filter(|path| path.is_file())?;
    read(path).ok().filter(|secret| proof(secret, address) == claimed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_cannot_obtain_a_secret_that_it_does_not_know() -> Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join(SECRET_FILE);
        let secret = read_or_create(&path)?;

        for (claimed, expected) in [
            (proof(&secret, "0.0.0.0:7301"), Some(secret.clone())),
            (proof(&secret, "0.0.0.0:7311"), None),
            (proof("another secret", "0.0.0.0:7301"), None),
        ] {
            let header = format!("{claimed} {}", path.display());
            assert_eq!(read_named_file(header.as_bytes(), "localhost:7301"), expected);
        }
        Ok(())
    }
}

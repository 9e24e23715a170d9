//! Mutual TLS between cluster members, whose certificates are signed by one CA and may name their roles.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;

use super::certificates::subject_alt_names;
use super::{Certificate, PrivateKey};
use crate::error::{WebConfigError, invalid_config};

/// The total timeout for connecting to any of a host's addresses. The caller's timeout is slightly longer.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(800);

/// The two fixed parts of a URI SAN that names a role: `spiffe://<domain and path>/tricord-<role>`.
const ROLE_URI: (&str, &str) = ("spiffe://", "/tricord-");

/// The roles that a peer's certificate names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerRoles(pub(crate) Arc<[String]>);

impl PeerRoles {
    /// Returns the roles named in the peer's leaf certificate, or `None` if it names none.
    #[must_use]
    pub fn from_certificates(presented: Option<&[Certificate]>) -> Option<Self> {
        let names = subject_alt_names(presented?.first()?);
        let role = |name: &String| {
            let (prefix, role) = name.strip_prefix(ROLE_URI.0)?.rsplit_once(ROLE_URI.1)?;
            (!prefix.is_empty() && !role.contains('/')).then(|| role.to_owned())
        };
        let roles: Vec<String> = names.iter().filter_map(role).collect();
        (!roles.is_empty()).then(|| Self(roles.into()))
    }
}

/// The TLS client configuration for calls to other cluster members.
#[derive(Clone)]
pub struct PeerTls {
    connector: TlsConnector,
    /// This process's certificate chain, which peers verify against the trusted CAs.
    chain: Arc<Vec<Certificate>>,
    cas: Arc<[Certificate]>,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    /// Whether to fall back to plaintext for peers that do not use TLS yet.
    is_optional: bool,
}

impl std::fmt::Debug for PeerTls {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("PeerTls").field("is_optional", &self.is_optional).finish_non_exhaustive()
    }
}

/// A connection to another cluster member: either encrypted and authenticated, or plaintext.
pub type PeerStream = Either<Box<TlsStream<TcpStream>>, TcpStream>;

impl PeerTls {
    pub(super) fn new(
        identity: (Vec<Certificate>, PrivateKey),
        cas: &[Certificate],
        provider: &Arc<CryptoProvider>,
        is_optional: bool,
    ) -> Result<Self, rustls::Error> {
        let mut roots = RootCertStore::empty();
        cas.iter().try_for_each(|ca| roots.add(ca.clone()))?;
        let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
            .with_safe_default_protocol_versions()?;
        let (roots, chain) = (Arc::new(roots), Arc::new(identity.0.clone()));
        let builder = builder.with_root_certificates(Arc::clone(&roots));
        let mut config = builder.with_client_auth_cert(identity.0, identity.1)?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Self { connector, chain, cas: cas.into(), roots, provider: Arc::clone(provider), is_optional })
    }

    /// Returns the DER certificates of the cluster's CAs.
    #[must_use]
    pub fn ca_certificates(&self) -> Vec<Vec<u8>> {
        self.cas.iter().map(|ca| ca.to_vec()).collect()
    }

    /// Checks that peers would accept this process's certificate, both as a client and as a server.
    pub(crate) fn check_own_certificate(&self) -> Result<(), WebConfigError> {
        let Some((leaf, intermediates)) = self.chain.split_first() else {
            return invalid_config("tls_server_config: cert is empty");
        };
        let rejected = |usage: &str, error: &dyn std::fmt::Display| {
            WebConfigError(format!(
                "tls_server_config: peers would reject cert as a {usage} certificate: {error}"
            ))
        };
        let (roots, provider) = (Arc::clone(&self.roots), Arc::clone(&self.provider));
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider));
        let client_verifier = client_verifier.build().map_err(|error| rejected("client", &error))?;
        let verified = client_verifier.verify_client_cert(leaf, intermediates, UnixTime::now());
        verified.map_err(|error| rejected("client", &error))?;
        let server_verifier = WebPkiServerVerifier::builder_with_provider(roots, provider).build();
        let server_verifier = server_verifier.map_err(|error| rejected("server", &error))?;
        let Some(name) = subject_alt_names(leaf).into_iter().find_map(|name| ServerName::try_from(name).ok())
        else {
            return invalid_config(
                "tls_server_config: cert has no DNS name or IP address in its subject alternative \
                 names, so peers cannot verify this process",
            );
        };
        let verified = server_verifier.verify_server_cert(leaf, intermediates, &name, &[], UnixTime::now());
        verified.map(drop).map_err(|error| rejected("server", &error))
    }

    /// Connects to `host` and `port`. The peer's certificate must be valid for `host`.
    ///
    /// # Errors
    /// Fails if the connection cannot be established or the peer cannot be authenticated.
    pub async fn connect(&self, host: &str, port: u16) -> io::Result<PeerStream> {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let open = async || {
            let addresses: Vec<SocketAddr> = lookup_host((host, port)).await?.collect();
            let mut last_error =
                io::Error::new(io::ErrorKind::NotFound, format!("{host} does not resolve to any address"));
            for address in &addresses {
                // Each address gets a share of the timeout, so that an unresponsive one leaves time for the
                // others.
                match timeout(CONNECT_TIMEOUT / addresses.len() as u32, TcpStream::connect(address)).await {
                    Ok(Ok(stream)) => return stream.set_nodelay(true).map(|()| stream),
                    Ok(Err(error)) => last_error = error,
                    Err(_) => {
                        last_error = io::Error::new(
                            io::ErrorKind::TimedOut,
                            format!("timeout connecting to {address}"),
                        );
                    }
                }
            }
            Err(last_error)
        };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        match self.connector.connect(name, open().await?).await {
            Ok(stream) => Ok(PeerStream::Left(Box::new(stream))),
            Err(error) if self.is_optional => {
                if !is_plaintext_peer(&error) {
                    tracing::warn!(
                        %error, host, port,
                        "a certificate was rejected, falling back to plaintext for internal RPC; fix \
                         this before setting client_auth_type to RequireAndVerifyClientCert"
                    );
                }
                Ok(PeerStream::Right(open().await?))
            }
            Err(error) => {
                tracing::warn!(
                    %error,
                    host,
                    port,
                    "TLS handshake with a cluster peer failed"
                );
                Err(error)
            }
        }
    }
}

/// Returns whether the handshake failed because the peer does not use TLS, as opposed to a TLS error such as
/// a rejected certificate.
fn is_plaintext_peer(error: &io::Error) -> bool {
    let tls = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    tls.is_none_or(|error| matches!(error, rustls::Error::InvalidMessage(_)))
}

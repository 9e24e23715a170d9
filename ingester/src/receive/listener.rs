//! The optional listeners for protocols whose clients cannot name a tenant in a header.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use tokio::net::{TcpListener, ToSocketAddrs, UdpSocket};
use tricord_auth::Authenticator;
use tricord_http_server::{serve_grpc, serve_http};
use tricord_ingest_types::writable_tenant;
use tricord_model::Tenant;
use tricord_runtime::Shutdown;

use super::agents::{AgentContext, cat, jaeger, pinpoint, skywalking};
use super::syslog::run_syslog;
use crate::error::Error;
use crate::ingester::Ingester;

/// The requested size of a UDP receive buffer. The default holds only three datagrams of the maximum size.
const UDP_BUFFER_BYTES: usize = 4 << 20;

/// The protocol of a [`ProtocolListener`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerProtocol {
    /// Syslog over TCP and UDP.
    Syslog,
    /// Jaeger's Thrift over HTTP, and its gRPC.
    Jaeger,
    /// Jaeger's Thrift over UDP.
    JaegerUdp,
    /// SkyWalking's gRPC services.
    SkyWalking,
    /// Pinpoint's gRPC services.
    Pinpoint,
    /// CAT's router requests and message trees.
    Cat,
}

impl ListenerProtocol {
    /// Returns the flag that sets the protocol's addresses.
    #[must_use]
    pub fn flag(self) -> &'static str {
        match self {
            Self::Syslog => "--syslog-listen",
            Self::Jaeger => "--jaeger-listen",
            Self::JaegerUdp => "--jaeger-udp-listen",
            Self::SkyWalking => "--skywalking-listen",
            Self::Pinpoint => "--pinpoint-listen",
            Self::Cat => "--cat-listen",
        }
    }
}

/// A listen address and its tenant, configured as `HOST:PORT` or `TENANT@HOST:PORT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListenAddress {
    /// The tenant of all data on this address, if one is configured.
    pub tenant: Option<Tenant>,
    /// `HOST:PORT`.
    pub address: String,
}

impl ListenAddress {
    /// Parses a comma-separated list of addresses.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a tenant name is invalid or reserved.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, Error> {
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        let parse = |part: &str| {
            let (tenant, address) = match part.rsplit_once('@') {
                Some((name, address)) => (Some(writable_tenant(name, "tenant name before the @")?), address),
                None => (None, part),
            };
            Ok(Self { tenant, address: address.to_owned() })
        };
        parts.map(parse).collect()
    }
}

/// The bound sockets of one address.
pub struct ProtocolListener {
    tenant: Option<Tenant>,
    sockets: ProtocolSockets,
}

enum ProtocolSockets {
    Syslog(TcpListener, UdpSocket),
    Jaeger(TcpListener),
    JaegerUdp(UdpSocket),
    SkyWalking(TcpListener),
    Pinpoint(TcpListener),
    Cat(TcpListener),
}

impl ProtocolListener {
    /// Binds the sockets that the protocol uses.
    ///
    /// # Errors
    /// Returns an error if a socket cannot be bound.
    pub async fn bind(
        protocol: ListenerProtocol,
        config: ListenAddress,
    ) -> Result<Self, tricord_http_server::Error> {
        let ListenAddress { tenant, address } = config;
        let flag = protocol.flag();
        let tcp = tricord_http_server::bind(&address, flag);
        let listen_error =
            |source| tricord_http_server::Error::Listen { flag, address: address.clone(), source };

        let sockets = match protocol {
            ListenerProtocol::Syslog => {
                let tcp = tcp.await?;
                // Use the bound TCP address, so that both sockets get the same port if port 0 was requested.
                let udp = bind_udp(tcp.local_addr()?).await.map_err(listen_error)?;
                ProtocolSockets::Syslog(tcp, udp)
            }
            ListenerProtocol::Jaeger => ProtocolSockets::Jaeger(tcp.await?),
            ListenerProtocol::JaegerUdp => {
                ProtocolSockets::JaegerUdp(bind_udp(&address).await.map_err(listen_error)?)
            }
            ListenerProtocol::SkyWalking => ProtocolSockets::SkyWalking(tcp.await?),
            ListenerProtocol::Pinpoint => ProtocolSockets::Pinpoint(tcp.await?),
            ListenerProtocol::Cat => ProtocolSockets::Cat(tcp.await?),
        };

        Ok(Self { tenant, sockets })
    }

    /// Returns the bound address.
    ///
    /// # Errors
    /// Returns an error if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        use ProtocolSockets::{Cat, Jaeger, JaegerUdp, Pinpoint, SkyWalking, Syslog};
        match &self.sockets {
            Syslog(tcp, _) | Jaeger(tcp) | SkyWalking(tcp) | Pinpoint(tcp) | Cat(tcp) => tcp.local_addr(),
            JaegerUdp(udp) => udp.local_addr(),
        }
    }

    /// Returns whether the listener applies the configured TLS and authentication.
    #[must_use]
    pub fn supports_authentication(&self) -> bool {
        matches!(self.sockets, ProtocolSockets::Jaeger(_) | ProtocolSockets::SkyWalking(_))
    }

    /// Serves the protocol until shutdown. `web` authenticates the protocols that can carry credentials.
    pub(crate) async fn serve(
        self,
        ingester: Arc<Ingester>,
        web: Authenticator,
        shutdown: Shutdown,
    ) -> Result<(), tricord_http_server::Error> {
        let tenant = self.tenant.clone().unwrap_or_default();
        let authenticator = web.for_agent_listener(self.tenant);
        let context =
            |protocol| AgentContext::new(Arc::clone(&ingester), tenant.clone(), protocol, shutdown.clone());

        match self.sockets {
            ProtocolSockets::Syslog(tcp, udp) => run_syslog(&ingester, &tenant, &tcp, &udp, &shutdown).await,
            ProtocolSockets::Jaeger(tcp) => {
                let routes = jaeger::routes().with_state(context("jaeger"));
                serve_http(tcp, routes, shutdown, authenticator).await?;
            }
            ProtocolSockets::JaegerUdp(udp) => jaeger::serve_udp(context("jaeger_udp"), udp).await,
            ProtocolSockets::SkyWalking(tcp) => {
                let routes: Router = skywalking::routes().with_state(context("skywalking"));
                serve_grpc(tcp, routes.into(), shutdown, authenticator).await?;
            }
            ProtocolSockets::Pinpoint(tcp) => {
                let routes: Router = pinpoint::routes().with_state(context("pinpoint"));
                // Without credentials, a client must not be able to choose its tenant.
                let fixed_tenant = web.without_credentials().for_agent_listener(Some(tenant));
                serve_grpc(tcp, routes.into(), shutdown, fixed_tenant).await?;
            }
            ProtocolSockets::Cat(tcp) => cat::serve(context("cat"), tcp).await,
        }
        Ok(())
    }
}

async fn bind_udp(address: impl ToSocketAddrs) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind(address).await?;
    // Linux caps the size at net.core.rmem_max. Other systems fail instead, and keep their default.
    let _ = socket2::SockRef::from(&socket).set_recv_buffer_size(UDP_BUFFER_BYTES);
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_with_tenants() {
        assert_eq!(ListenAddress::parse_list(" , ").unwrap(), []);
        let expected = [
            ListenAddress { tenant: None, address: "[::]:514".to_owned() },
            ListenAddress { tenant: Tenant::new("shop").ok(), address: "a:1".to_owned() },
        ];
        assert_eq!(ListenAddress::parse_list("[::]:514, shop@a:1").unwrap(), expected);
        for invalid in ["@a:1", "a/b@a:1", "tricord@a:1"] {
            assert!(ListenAddress::parse_list(invalid).is_err(), "{invalid}");
        }
    }
}

//! Keeps connections to addresses that an API client has chosen away from link-local addresses, at which cloud
//! providers serve the credentials of a machine.
//!
//! A host name is checked when it is resolved, and the connection uses the checked addresses. A name whose DNS record
//! changes later therefore cannot bypass the check.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::dns;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tower::Service;

use crate::error::HttpError;

/// The metadata services of Alibaba Cloud, and those of AWS and Google Cloud over IPv6, which are not link-local.
const METADATA_ADDRESSES: [IpAddr; 3] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
];

fn check_ip(ip: IpAddr) -> Result<(), HttpError> {
    let ip = ip.to_canonical();
    let is_link_local = match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };

    if is_link_local || METADATA_ADDRESSES.contains(&ip) {
        return Err(HttpError(format!(
            "{ip} is a link-local or cloud metadata address, which only a configuration file may name"
        )));
    }
    Ok(())
}

/// Checks the host of a URL if it is an IP address.
///
/// # Errors
/// If it is a link-local or cloud metadata address.
pub fn check_url(url: &Url) -> Result<(), HttpError> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host.parse().map_or(Ok(()), check_ip)
}

/// Resolves a host.
///
/// # Errors
/// If the lookup fails, or returns any link-local or cloud metadata address.
pub async fn resolve(host: &str, port: u16) -> Result<Vec<SocketAddr>, HttpError> {
    let lookup = tokio::net::lookup_host((host, port)).await;
    let addresses = Vec::from_iter(lookup.map_err(|error| HttpError(format!("DNS lookup failed: {error}")))?);

    addresses.iter().try_for_each(|address| check_ip(address.ip()))?;
    Ok(addresses)
}

/// Lets reqwest and hyper use [`resolve`]. It is not called for IP addresses.
#[derive(Clone)]
pub(crate) struct CheckedResolver;

impl Resolve for CheckedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move { Ok(Box::new(resolve(name.as_str(), 0).await?.into_iter()) as Addrs) })
    }
}

impl Service<dns::Name> for CheckedResolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = HttpError;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, HttpError>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), HttpError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: dns::Name) -> Self::Future {
        Box::pin(async move { resolve(name.as_str(), 0).await.map(Vec::into_iter) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_every_spelling_of_a_link_local_address() {
        let check = |host: &str| check_url(&Url::parse(&format!("http://{host}/")).unwrap());
        for host in [
            "169.254.169.254",
            "user@169.254.0.1:80",
            "2852039166",
            "0xa9.0xfe.1.1",
            "0251.0376.1.1",
            "[::ffff:169.254.169.254]",
            "[fe80::1]",
            "[fd00:ec2::254]",
            "100.100.100.200",
        ] {
            assert!(check(host).is_err(), "{host}");
        }
        for host in ["127.0.0.1", "10.0.0.1:9100", "[::1]", "[fd00::1]", "hooks.example"] {
            assert!(check(host).is_ok(), "{host}");
        }
    }

    /// The resolver converts a number to an address without a DNS query.
    #[tokio::test]
    async fn refuses_a_name_that_resolves_to_a_link_local_address() {
        let error = resolve("2852039166", 25).await.unwrap_err();
        assert!(error.0.starts_with("169.254.169.254 is a link-local"), "{error}");
        assert_eq!(resolve("2130706433", 25).await.unwrap(), ["127.0.0.1:25".parse().unwrap()]);
    }
}

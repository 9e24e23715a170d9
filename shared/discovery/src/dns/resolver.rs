//! Looks up records with `hickory-resolver`.
//!
//! This module chooses the order of names and servers, because the library's order could drop every target. It
//! reports only the last failure of a search list, so NXDOMAIN would hide an outage. It also races the servers,
//! although a fallback server may not know the private zones of the first.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::{Name, RData, RecordType};
use hickory_resolver::system_conf::parse_resolv_conf;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const MAX_RESOLV_CONF_BYTES: u64 = 64 << 10;
const DNS_PORT: u16 = 53;
/// The timeout of one query to one server.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often each server is tried.
const ATTEMPTS: usize = 2;

/// The name servers and the search list.
pub(super) struct DnsResolver {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search_domains: Vec<String>,
    /// A name with at least this many dots is tried as it is before the search domains are appended.
    pub(super) ndots: usize,
}

impl DnsResolver {
    /// Reads `/etc/resolv.conf`, using blocking I/O.
    pub(super) fn from_system() -> Result<Self, String> {
        let bytes = tricord_file_io::read_limited(Path::new(RESOLV_CONF), MAX_RESOLV_CONF_BYTES);
        Self::from_resolv_conf(&bytes.map_err(|error| error.to_string())?)
    }

    /// Like the C library, skips invalid lines and defaults to a server on this machine.
    pub(super) fn from_resolv_conf(bytes: &[u8]) -> Result<Self, String> {
        let (config, options) = parse_resolv_conf(bytes)
            .or_else(|_| parse_resolv_conf([b"nameserver 127.0.0.1\nnameserver ::1\n", bytes].concat()))
            .map_err(|error| format!("{RESOLV_CONF}: {error}"))?;
        Ok(Self {
            servers: config
                .name_servers()
                .iter()
                .map(|server| SocketAddr::new(server.ip, DNS_PORT))
                .collect(),
            search_domains: config.search().iter().map(Name::to_ascii).collect(),
            ndots: options.ndots,
        })
    }

    /// Returns the records of the first candidate name that has any. The result is empty only if the servers
    /// confirm that no candidate has records.
    pub(super) async fn lookup(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, String> {
        let mut failure = None;
        for candidate in self.candidate_names(name) {
            match self.query_servers(&candidate, kind).await {
                Ok(records) if records.is_empty() => {}
                Ok(records) => return Ok(records),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(Vec::new()), Err)
    }

    fn candidate_names(&self, name: &str) -> Vec<String> {
        if let Some(absolute) = name.strip_suffix('.') {
            return vec![absolute.to_owned()];
        }
        let domains = self.search_domains.iter().map(|domain| domain.trim_matches('.'));
        let mut names: Vec<String> =
            domains.filter(|domain| !domain.is_empty()).map(|domain| format!("{name}.{domain}")).collect();
        let position = if name.matches('.').count() >= self.ndots { 0 } else { names.len() };
        names.insert(position, name.to_owned());
        names
    }

    async fn query_servers(&self, name: &str, kind: RecordType) -> Result<Vec<RData>, String> {
        let name = Name::from_ascii(format!("{name}.")).map_err(|_| format!("invalid name {name:?}"))?;

        let mut failure = "no name server is configured".to_owned();
        for _ in 0..ATTEMPTS {
            for &server in &self.servers {
                match query(server, name.clone(), kind).await {
                    Ok(records) => return Ok(records),
                    Err(error) => failure = format!("name server {server}: {error}"),
                }
            }
        }
        Err(failure)
    }
}

async fn query(server: SocketAddr, name: Name, kind: RecordType) -> Result<Vec<RData>, NetError> {
    let mut name_server = NameServerConfig::udp_and_tcp(server.ip());
    name_server.connections.iter_mut().for_each(|connection| connection.port = server.port());
    let config = ResolverConfig::from_parts(None, Vec::new(), vec![name_server]);

    let mut builder = TokioResolver::builder_with_config(config, TokioRuntimeProvider::default());
    let options = builder.options_mut();
    options.timeout = QUERY_TIMEOUT;
    options.attempts = 0;
    options.use_hosts_file = ResolveHosts::Never;

    match builder.build()?.lookup(name, kind).await {
        Ok(lookup) => {
            let records = lookup.answers().iter().filter(|record| record.record_type() == kind);
            Ok(records.map(|record| record.data.clone()).collect())
        }
        Err(error) if error.is_no_records_found() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

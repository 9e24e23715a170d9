//! A stub resolver with search domains, EDNS and TCP fallback.
//!
//! `hickory-resolver` would add 11 crates to the build. Discovery needs none of its caching or DNSSEC support.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE, header_buffer};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const RESOLV_CONF: &str = "/etc/resolv.conf";
const MAX_RESOLV_CONF_BYTES: u64 = 64 << 10;
const DNS_PORT: u16 = 53;
/// The timeout of one query to one server, including the TCP fallback.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often each server is tried.
const ATTEMPTS: usize = 2;
/// The largest UDP response that is not fragmented on a link with the minimum IPv6 MTU.
const EDNS_PAYLOAD_BYTES: u16 = 1232;

/// The name servers and the search list.
pub(super) struct DnsResolver {
    pub(super) servers: Vec<SocketAddr>,
    pub(super) search_domains: Vec<String>,
    /// A name with at least this many dots is tried as it is before the search domains are appended.
    pub(super) ndots: usize,
}

impl DnsResolver {
    /// Reads `/etc/resolv.conf`, using blocking I/O. Like the C library, it skips invalid lines.
    pub(super) fn from_system() -> Result<Self, String> {
        let bytes = tricord_file_io::read_limited(Path::new(RESOLV_CONF), MAX_RESOLV_CONF_BYTES);
        let (config, _) = resolv_conf::Config::parse_with_errors(&bytes.map_err(|error| error.to_string())?);
        let servers = config.get_nameservers_or_local();
        Ok(Self {
            servers: servers
                .into_iter()
                .map(|server| SocketAddr::new(IpAddr::from(server), DNS_PORT))
                .collect(),
            search_domains: config.get_last_search_or_domain().map(ToString::to_string).collect(),
            ndots: config.ndots as usize,
        })
    }

    /// Returns the records of the first candidate name that has any. The result is empty only if the servers
    /// confirm that no candidate has records.
    pub(super) async fn lookup(&self, name: &str, kind: TYPE) -> Result<Vec<RData<'static>>, String> {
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

    async fn query_servers(&self, name: &str, kind: TYPE) -> Result<Vec<RData<'static>>, String> {
        let mut failure = "no name server is configured".to_owned();
        for _ in 0..ATTEMPTS {
            for &server in &self.servers {
                failure = match timeout(QUERY_TIMEOUT, query(server, name, kind)).await {
                    Ok(Ok(records)) => return Ok(records),
                    Ok(Err(error)) => format!("name server {server}: {error}"),
                    Err(_) => format!("name server {server}: query timed out after {QUERY_TIMEOUT:?}"),
                };
            }
        }
        Err(failure)
    }
}

async fn query(server: SocketAddr, name: &str, kind: TYPE) -> io::Result<Vec<RData<'static>>> {
    let id: u16 = rand::random();
    let request =
        encode_query(id, name, kind).map_err(|_| io::Error::other(format!("invalid name {name:?}")))?;
    let mut response = exchange_udp(server, id, &request).await?;
    // A truncated response may end in the middle of a record, so only its header is read.
    if header_buffer::has_flags(&response, PacketFlag::TRUNCATION).unwrap_or(false) {
        response = exchange_tcp(server, &request).await?;
    }
    let packet =
        Packet::parse(&response).map_err(|error| io::Error::other(format!("invalid response: {error}")))?;
    if !matches!(packet.rcode(), RCODE::NoError | RCODE::NameError) {
        return Err(io::Error::other(format!("responded with {:?}", packet.rcode())));
    }
    let is_asked = |question: &Question<'_>| question.qname.to_string().eq_ignore_ascii_case(name);
    if packet.id() != id || !packet.questions.iter().all(is_asked) {
        return Err(io::Error::other("the response does not match the query"));
    }
    let records = packet.answers.into_iter().map(|answer| answer.rdata.into_owned());
    Ok(records.filter(|record| record.type_code() == kind).collect())
}

fn encode_query(id: u16, name: &str, kind: TYPE) -> simple_dns::Result<Vec<u8>> {
    let mut packet = Packet::new_query(id);
    packet.set_flags(PacketFlag::RECURSION_DESIRED);
    packet.questions.push(Question::new(Name::new(name)?, kind.into(), CLASS::IN.into(), false));
    *packet.opt_mut() = Some(OPT { opt_codes: Vec::new(), udp_packet_size: EDNS_PAYLOAD_BYTES, version: 0 });
    packet.build_bytes_vec()
}

async fn exchange_udp(server: SocketAddr, id: u16, request: &[u8]) -> io::Result<Vec<u8>> {
    let local =
        if server.is_ipv4() { IpAddr::V4(Ipv4Addr::UNSPECIFIED) } else { IpAddr::V6(Ipv6Addr::UNSPECIFIED) };
    let socket = UdpSocket::bind(SocketAddr::new(local, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut response = vec![0; usize::from(u16::MAX)];
    loop {
        let length = socket.recv(&mut response).await?;
        if response[..length].starts_with(&id.to_be_bytes()) {
            response.truncate(length);
            return Ok(response);
        }
    }
}

async fn exchange_tcp(server: SocketAddr, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let mut message = length.to_be_bytes().to_vec();
    message.extend_from_slice(request);
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(&message).await?;
    let length = stream.read_u16().await?;
    let mut response = vec![0; usize::from(length)];
    stream.read_exact(&mut response).await?;
    Ok(response)
}

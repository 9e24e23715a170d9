//! Tests DNS discovery against a mock name server on loopback.

use std::net::SocketAddr;

use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::rdata::{A, AAAA, MX, NS, SRV};
use hickory_resolver::proto::rr::{Name, Record};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

fn respond(request: &[u8], is_tcp: bool) -> Vec<u8> {
    let request = Message::from_vec(request).unwrap();
    assert!(request.edns.is_some() && request.recursion_desired);
    let question = request.queries[0].clone();
    let mut reply = Message::response(request.id, request.op_code);
    let host = |name: &str| Name::from_ascii(name).unwrap();
    let srv = |target: &str| RData::SRV(SRV::new(0, 0, 9100, host(target)));
    let mut records = Vec::new();
    match question.name().to_ascii().as_str() {
        "_node._tcp.svc.test." => records.push(srv("a.test.")),
        "tasks.my_app.test." => records.extend([srv("my_app.xn--bro-hoa.test."), srv(".")]),
        "large.test." if is_tcp => records.extend([srv("a.test."), srv("b.test.")]),
        "large.test." => reply.metadata.truncation = true,
        "zone.test." => {
            records.push(RData::MX(MX::new(1, host("mail.test."))));
            records.push(RData::NS(NS(host("ns.test."))));
            records.push(RData::A(A::new(127, 0, 0, 2)));
            records.push(RData::AAAA(AAAA::new(0, 0, 0, 0, 0, 0, 0, 1)));
        }
        "broken.test." | "broken.other.test." => reply.metadata.response_code = ResponseCode::ServFail,
        _ => reply.metadata.response_code = ResponseCode::NXDomain,
    }
    for record in records {
        reply.add_answer(Record::from_rdata(question.name().clone(), 60, record));
    }
    reply.add_query(question);
    reply.to_vec().unwrap()
}

async fn start_name_server() -> SocketAddr {
    let (tcp, udp) = loop {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
            break (tcp, udp);
        }
    };
    let address = tcp.local_addr().unwrap();
    tokio::spawn(async move {
        let mut request = [0; 512];
        while let Ok((length, peer)) = udp.recv_from(&mut request).await {
            udp.send_to(&respond(&request[..length], false), peer).await.unwrap();
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let mut request = vec![0; usize::from(stream.read_u16().await.unwrap())];
            stream.read_exact(&mut request).await.unwrap();
            let response = respond(&request, true);
            stream.write_u16(u16::try_from(response.len()).unwrap()).await.unwrap();
            stream.write_all(&response).await.unwrap();
        }
    });
    address
}

fn parse_name(text: &str) -> DnsName {
    tricord_yaml::from_str::<DnsSdConfig>(&format!("{{{text}}}")).unwrap().into_names().unwrap().remove(0)
}

/// Formats targets without the prefix `__meta_dns_`.
fn describe(targets: &[LabelSet]) -> String {
    let pairs = targets.iter().flatten().map(|(name, value)| format!("{name}={value}"));
    pairs.collect::<Vec<_>>().join(" ").replace("__meta_dns_", "").replace("__address__=", "")
}

#[tokio::test]
async fn resolves_records_and_has_no_targets_after_nxdomain() {
    let search_domains = vec!["other.test".to_owned(), "svc.test.".to_owned()];
    let resolver = DnsResolver { servers: vec![start_name_server().await], search_domains, ndots: 2 };
    for (text, expected) in [
        ("names: [_node._tcp]", "a.test:9100 name=_node._tcp srv_record_port=9100 srv_record_target=a.test."),
        ("names: [zone.test], type: MX, port: 25", "mail.test:25 mx_record_target=mail.test. name=zone.test"),
        ("names: [zone.test.], type: ns, port: 53", "ns.test:53 name=zone.test. ns_record_target=ns.test."),
        ("names: [zone.test], type: A, port: 80", "127.0.0.2:80 name=zone.test"),
        ("names: [zone.test], type: AAAA, port: 80", "[::1]:80 name=zone.test"),
        (
            "names: [tasks.my_app.test]",
            "my_app.xn--bro-hoa.test:9100 name=tasks.my_app.test srv_record_port=9100 \
             srv_record_target=my_app.xn--bro-hoa.test.",
        ),
        // An absolute name is not searched, and a name that does not exist has no targets.
        ("names: [_node._tcp.]", ""),
        ("names: [removed.test], type: A, port: 80", ""),
    ] {
        assert_eq!(describe(&parse_name(text).resolve_records(&resolver).await.unwrap()), expected, "{text}");
    }
    let over_tcp = parse_name("names: [large.test]").resolve_records(&resolver).await.unwrap();
    assert_eq!(over_tcp.len(), 2);
    // NXDOMAIN for the other candidates does not hide a failure.
    for text in ["names: [broken.test]", "names: [broken]"] {
        let error = parse_name(text).resolve_records(&resolver).await.unwrap_err();
        assert!(error.contains("Server Failure"), "{text}: {error}");
    }
}

#[tokio::test]
async fn second_server_is_used_if_the_first_is_silent() {
    let silent = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let servers = vec![silent.local_addr().unwrap(), start_name_server().await];
    let resolver = DnsResolver { servers, search_domains: Vec::new(), ndots: 1 };
    assert_eq!(parse_name("names: [large.test]").resolve_records(&resolver).await.unwrap().len(), 2);
}

#[test]
fn reads_resolv_conf() {
    let text = b"nameserver 127.0.0.2\nunknown line\nsearch svc.test .\noptions ndots:5\n";
    let resolver = DnsResolver::from_resolv_conf(text).unwrap();
    assert_eq!(resolver.servers, ["127.0.0.2:53".parse::<SocketAddr>().unwrap()]);
    assert_eq!(resolver.search_domains, ["svc.test", "."]);
    assert_eq!(resolver.ndots, 5);

    let defaults = DnsResolver::from_resolv_conf(b"").unwrap();
    assert!(defaults.servers[0].ip().is_loopback());
}

#[tokio::test]
async fn address_lookups_keep_only_the_requested_family() {
    // Literal addresses resolve without a query.
    for (text, expected) in [
        ("names: [127.0.0.1], type: A, port: 80", "127.0.0.1:80 name=127.0.0.1"),
        ("names: ['::1'], type: AAAA, port: 80", "[::1]:80 name=::1"),
        ("names: ['::1'], type: A, port: 80", ""),
    ] {
        assert_eq!(describe(&parse_name(text).resolve().await.unwrap()), expected, "{text}");
    }
}

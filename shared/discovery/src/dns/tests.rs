//! Tests DNS discovery against a mock name server on loopback.

use std::net::SocketAddr;

use simple_dns::rdata::{A, AAAA, MX, NS, SRV};
use simple_dns::{CLASS, Name, Packet, PacketFlag, RCODE, ResourceRecord};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, UdpSocket};

use super::*;

fn respond(request: &[u8], is_tcp: bool) -> Vec<u8> {
    let request = Packet::parse(request).unwrap();
    assert!(request.opt().is_some() && request.has_flags(PacketFlag::RECURSION_DESIRED));
    let question = request.questions[0].clone();
    let mut reply = Packet::new_reply(request.id());
    let host = |name: &'static str| Name::new(name).unwrap();
    let srv =
        |target: &'static str| RData::SRV(SRV { priority: 0, weight: 0, port: 9100, target: host(target) });
    let mut records = Vec::new();
    match question.qname.to_string().as_str() {
        "_node._tcp.svc.test" => records.push(srv("a.test")),
        "large.test" if is_tcp => records.extend([srv("a.test"), srv("b.test")]),
        "large.test" => reply.set_flags(PacketFlag::TRUNCATION),
        "zone.test" => {
            records.push(RData::MX(MX { preference: 1, exchange: host("mail.test") }));
            records.push(RData::NS(NS(host("ns.test"))));
            records.push(RData::A(A { address: 0x7f00_0002 }));
            records.push(RData::AAAA(AAAA { address: 1 }));
        }
        "broken.test" => *reply.rcode_mut() = RCODE::ServerFailure,
        _ => *reply.rcode_mut() = RCODE::NameError,
    }
    for record in records {
        reply.answers.push(ResourceRecord::new(question.qname.clone(), CLASS::IN, 60, record));
    }
    reply.questions.push(question);
    reply.build_bytes_vec_compressed().unwrap()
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
        // An absolute name is not searched, and a name that does not exist has no targets.
        ("names: [_node._tcp.]", ""),
        ("names: [removed.test], type: A, port: 80", ""),
    ] {
        assert_eq!(describe(&parse_name(text).resolve_records(&resolver).await.unwrap()), expected, "{text}");
    }
    let over_tcp = parse_name("names: [large.test]").resolve_records(&resolver).await.unwrap();
    assert_eq!(over_tcp.len(), 2);
    let error = parse_name("names: [broken.test]").resolve_records(&resolver).await.unwrap_err();
    assert!(error.contains("ServerFailure"), "{error}");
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

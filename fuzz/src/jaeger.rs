//! Targets for Jaeger's batches. The seeds were captured from real clients.

use tricord_ingester::decode::jaeger::{decode_datagram, decode_http_body, decode_post_spans};

use crate::target::{FuzzTarget, check_agent_decoder};

const HTTP: &[u8] = include_bytes!("../../ingester/agent-protocols/src/jaeger/testdata/http.bin");
const GRPC: &[u8] = include_bytes!("../../ingester/agent-protocols/src/jaeger/testdata/grpc.bin");
const COMPACT: &[u8] = include_bytes!("../../ingester/agent-protocols/src/jaeger/testdata/udp_compact.bin");
const BINARY: &[u8] = include_bytes!("../../ingester/agent-protocols/src/jaeger/testdata/udp_binary.bin");

pub(crate) const TARGETS: &[FuzzTarget] = &[
    FuzzTarget::new(
        "jaeger_http",
        || vec![HTTP.to_vec()],
        |input| check_agent_decoder(|out| decode_http_body(input, out)),
    ),
    FuzzTarget::new(
        "jaeger_grpc",
        || vec![GRPC.to_vec()],
        |input| check_agent_decoder(|out| decode_post_spans(input, out)),
    ),
    FuzzTarget::new(
        "jaeger_udp",
        || vec![COMPACT.to_vec(), BINARY.to_vec()],
        |input| check_agent_decoder(|out| decode_datagram(input, out)),
    ),
];

//! Routes receipts for consumer spans that link to messages from other traces.
//!
//! A receipt goes to the shard of the producer's trace, so that both halves of a service graph edge are in
//! the same shard's WAL.

use std::collections::BTreeMap;

use tricord_model::{Receipt, ReceiptsWriter, ShardId, SpanRecord};

use super::{PIECE_BYTES, Router};

impl Router {
    /// Adds a receipt for each cross-trace link of a consumer span to the batch for the linked trace's shard.
    pub(super) fn receipts(&mut self, spans: &[SpanRecord]) {
        let mut by_shard: BTreeMap<ShardId, ReceiptsWriter> = BTreeMap::new();
        for receipt in spans.iter().flat_map(Receipt::of) {
            let shard = self.sharder.trace(&receipt.sender_trace);
            let receipts = by_shard.entry(shard).or_default();
            receipts.push(&receipt);
            if receipts.bytes().len() >= PIECE_BYTES {
                let full = std::mem::take(receipts);
                self.part(shard, full.bytes().len()).receipts(&full);
            }
        }
        for (shard, receipts) in by_shard.iter().filter(|(_, receipts)| !receipts.bytes().is_empty()) {
            self.part(*shard, receipts.bytes().len()).receipts(receipts);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue, any_value};
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use opentelemetry_proto::tonic::trace::v1::{Span, span::Link};
    use prost::Message;
    use tricord_model::{Batch, BatchView, Receipts, Tenant, TraceId};
    use tricord_routing::trace_shard;

    use super::*;
    use crate::config::TenantLimits;
    use crate::decode::Decoded;

    /// Returns a span of trace 1 with links to the traces in `links`.
    fn span(kind: i32, links: &[u8]) -> SpanRecord {
        let link = |trace: &u8| Link { trace_id: vec![*trace; 16], span_id: vec![9; 8], ..Link::default() };
        let sent = Span {
            trace_state: "ot=th:c".into(),
            kind,
            links: links.iter().map(link).collect(),
            ..Span::default()
        };
        let name = any_value::Value::StringValue("mail".to_owned());
        let name = KeyValue {
            key: "service.name".into(),
            value: Some(AnyValue { value: Some(name) }),
            ..KeyValue::default()
        };
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: [3; 8],
            start_ns: 5,
            end_ns: 7,
            resource: Resource { attributes: vec![name], ..Resource::default() }.encode_to_vec().into(),
            resource_schema_url: String::new(),
            scope: Bytes::new(),
            scope_schema_url: String::new(),
            span: sent.encode_to_vec().into(),
        }
    }

    #[test]
    fn who_sent_a_message_in_another_trace_is_told() {
        let (consumer, server) = (5, 2);
        let spans = vec![span(consumer, &[1, 40, 2, 40, 0]), span(server, &[2])];
        let mut router = Router::new(Tenant::default(), 64, TenantLimits::default(), 1 << 20);
        router.take(Decoded {
            batch: Batch { spans: spans.clone(), ..Batch::default() },
            ..Decoded::default()
        });
        let routed = router.finish();
        assert_eq!(routed.items, 2, "receipts are nothing that was sent");
        let (mut told, mut found) = (Vec::new(), Vec::new());
        for piece in &routed.rounds[0] {
            let view = BatchView::read(&piece.batch).unwrap();
            found.extend(view.decode_spans().unwrap());
            for receipt in view.receipts.into_iter().flat_map(Receipts::new) {
                let receipt = receipt.unwrap();
                assert_eq!(piece.shard, trace_shard(&Tenant::default(), &receipt.sender_trace, 64));
                assert_eq!((&*receipt.service, receipt.weight, receipt.failed), ("mail", 4, false));
                assert_eq!((receipt.trace_id, receipt.span_id), (TraceId([1; 16]), [3; 8]));
                assert_eq!((receipt.start_ns, receipt.end_ns, receipt.sender), (5, 7, [9; 8]));
                told.push(receipt.sender_trace.0[0]);
            }
        }
        told.sort_unstable();
        assert_eq!((told, found), (vec![2, 40], spans));
    }
}

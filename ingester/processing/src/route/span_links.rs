//! Routes receipts. A receipt records that a consumer span links to a producer span in another trace.
//!
//! The receipt goes to the shard of the producer's trace, so that both halves of a service graph edge are in
//! the same shard's WAL.

use std::collections::BTreeMap;

use tricord_model::{ReceiptWriter, ShardId, SpanLinkReceipt, SpanRecord};

use super::{ShardRouter, TARGET_BATCH_BYTES};

impl ShardRouter {
    /// Adds a receipt for each cross-trace link of a consumer span to the batch for the linked trace's shard.
    pub(super) fn add_receipts(&mut self, spans: &[SpanRecord]) {
        let mut by_shard: BTreeMap<ShardId, ReceiptWriter> = BTreeMap::new();
        for receipt in spans.iter().flat_map(SpanLinkReceipt::from_span) {
            let shard = self.shard_resolver.trace(&receipt.producer_trace_id);
            let receipts = by_shard.entry(shard).or_default();
            receipts.push(&receipt);
            if receipts.bytes().len() >= TARGET_BATCH_BYTES {
                let full = std::mem::take(receipts);
                self.writer_for(shard, full.bytes().len()).push_receipts(&full);
            }
        }
        for (shard, receipts) in by_shard.iter().filter(|(_, receipts)| !receipts.bytes().is_empty()) {
            self.writer_for(*shard, receipts.bytes().len()).push_receipts(receipts);
        }
    }
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::common::v1::any_value;
    use opentelemetry_proto::tonic::resource::v1::Resource;
    use opentelemetry_proto::tonic::trace::v1::{Span, span::Link};
    use prost::Message;
    use tricord_model::{Batch, BatchView, ReceiptReader, Tenant, TraceId};
    use tricord_routing::trace_shard;

    use super::*;
    use crate::config::TenantLimits;
    use crate::decode::DecodedRequest;
    use crate::decode::otlp_builder::attribute;

    /// Returns a span of trace 1 with links to the traces in `links`.
    fn span(kind: i32, links: &[u8]) -> SpanRecord {
        let link = |trace: &u8| Link { trace_id: vec![*trace; 16], span_id: vec![9; 8], ..Link::default() };
        let proto_span = Span {
            trace_state: "ot=th:c".into(),
            kind,
            links: links.iter().map(link).collect(),
            ..Span::default()
        };
        let name = attribute("service.name", any_value::Value::StringValue("mail".to_owned()));
        SpanRecord {
            trace_id: TraceId([1; 16]),
            span_id: [3; 8],
            start_ns: 5,
            end_ns: 7,
            resource: Resource { attributes: vec![name], ..Resource::default() }.encode_to_vec().into(),
            span: proto_span.encode_to_vec().into(),
            ..SpanRecord::default()
        }
    }

    #[test]
    fn consumer_without_span_metrics_has_no_receipts() {
        for (is_enabled, expected) in [(true, 1), (false, 0)] {
            let switch = attribute("tricord.span_metrics", any_value::Value::BoolValue(is_enabled));
            let resource = Resource { attributes: vec![switch], ..Resource::default() };
            let consumer = SpanRecord { resource: resource.encode_to_vec().into(), ..span(5, &[2]) };
            assert_eq!(SpanLinkReceipt::from_span(&consumer).len(), expected);
        }
    }

    #[test]
    fn routes_receipts_to_shards_of_linked_traces() {
        let (consumer, server) = (5, 2);
        let spans = vec![span(consumer, &[1, 40, 2, 40, 0]), span(server, &[2])];
        let mut router = ShardRouter::new(Tenant::default(), 64, TenantLimits::default(), 1 << 20);
        router.add_decoded(DecodedRequest {
            batch: Batch { spans: spans.clone(), ..Batch::default() },
            ..DecodedRequest::default()
        });
        let routed = router.finish();
        assert_eq!(routed.items, 2, "receipts must not count as items");
        let (mut producer_traces, mut routed_spans) = (Vec::new(), Vec::new());
        for shard_batch in &routed.rounds[0] {
            let view = BatchView::read(&shard_batch.batch).unwrap();
            routed_spans.extend(view.decode_spans().unwrap());
            for receipt in view.receipts.into_iter().flat_map(ReceiptReader::new) {
                let receipt = receipt.unwrap();
                assert_eq!(
                    shard_batch.shard,
                    trace_shard(&Tenant::default(), &receipt.producer_trace_id, 64)
                );
                assert_eq!((&*receipt.service, receipt.weight, receipt.failed), ("mail", 4, false));
                assert_eq!((receipt.trace_id, receipt.span_id), (TraceId([1; 16]), [3; 8]));
                assert_eq!((receipt.start_ns, receipt.end_ns, receipt.producer_span_id), (5, 7, [9; 8]));
                producer_traces.push(receipt.producer_trace_id.0[0]);
            }
        }
        producer_traces.sort_unstable();
        assert_eq!((producer_traces, routed_spans), (vec![2, 40], spans));
    }
}

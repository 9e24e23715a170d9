//! Derives trace and span IDs from the fields that spans, chunks and exception reports share.

use tricord_ingest_types::Error;
use tricord_model::{TraceId, agent_ids};

use super::metadata::{Agent, MAX_NAME_BYTES};
use crate::agent_message::Message;

/// The IDs of one request in one process.
pub(super) struct RequestIds {
    /// `AGENT^START_TIME^SEQUENCE`, as applications log it.
    pub(super) transaction: String,
    pub(super) trace: TraceId,
    pub(super) server_span: [u8; 8],
}

impl RequestIds {
    /// Reads the transaction in field 2 and the span ID in field 3.
    pub(super) fn from_message(message: &Message<'_>, sender: &Agent) -> Result<Self, Error> {
        let id = message.nested(2)?;
        if !message.has(2) || id.bytes(1).len() > MAX_NAME_BYTES {
            return Err(Error::Invalid("missing or oversized Pinpoint transaction ID".to_owned()));
        }
        // The agent that started the transaction omits its own ID.
        let origin = id.text(1);
        let origin: &str = if origin.is_empty() { &sender.id } else { &origin };
        let transaction = format!("{origin}^{}^{}", id.int64(2), id.int64(3));
        // Several consumers of one queue message have the same Pinpoint span ID.
        let server_span = agent_ids::span_id(&[
            sender.id.as_bytes(),
            &sender.start_ms.to_be_bytes(),
            &message.int64(3).to_be_bytes(),
        ]);
        Ok(Self { trace: agent_ids::trace_id(&transaction), transaction, server_span })
    }

    /// Returns the ID of the span that started the asynchronous work with the given number.
    pub(super) fn async_parent(&self, async_id: i32) -> [u8; 8] {
        agent_ids::span_id(&[&self.server_span, b"async", &async_id.to_be_bytes()])
    }
}

/// Returns whether a parent or callee span ID is set.
pub(super) fn is_span_id(id: i64) -> bool {
    !matches!(id, 0 | -1)
}

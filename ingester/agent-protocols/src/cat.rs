//! Converts CAT's message trees to OTLP, and builds the response to a client's router request.
//!
//! A tree has the transactions and events of one request in one process. A caller generates the message ID of
//! its callee's tree and records it in a `RemoteCall` event. Both sides derive the ID of the calling span from
//! that message ID, so their trees join without a lookup.

mod convert;
mod router;
mod tree;

pub use convert::decode_tree;
pub use router::router_response;

#[cfg(test)]
mod tests;

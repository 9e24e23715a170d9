//! RPC between roles: the protobuf messages, one trait per service, the gRPC client and server for each
//! trait, and the mapping of error kinds to gRPC codes.
//!
//! A role always calls another role through its trait. Within a process, the trait object is the other role's
//! service itself. Between processes, it is this crate's gRPC client. There is no second code path.
//!
//! The clients, servers and channels have no type parameters, so that tonic's and hyper's generic code is compiled
//! here. The development build optimizes this crate, but not its callers.

pub mod agent_dictionary;
mod channel;
mod data_node;
mod error;
mod metadata;
mod resharder;

pub use channel::{Connect, PeerConnection, connect_lazily, has_rpc_secret, set_rpc_secret};
pub use data_node::{DataNode, DataNodeServer, RemoteDataNode, ResponseStream};
pub use error::{Error, ErrorKind};
pub use metadata::{Metadata, MetadataServer, RemoteMetadata};
pub use resharder::{BackupChunks, Resharder, WriteSink};

/// The messages that prost generates from `proto/`.
#[allow(missing_docs, unreachable_pub, clippy::all, clippy::pedantic)]
pub mod proto {
    /// Messages of the data node service.
    pub mod datanode {
        tonic::include_proto!("tricord.datanode.v1");
    }
    /// Messages of the metadata service.
    pub mod metadata {
        tonic::include_proto!("tricord.metadata.v1");
    }
}

/// Maximum size of an RPC message in bytes. Larger responses are streamed in chunks.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

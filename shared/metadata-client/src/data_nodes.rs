//! Clients for data nodes: direct calls to a node in this process, and a cached connection to each remote
//! node.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tricord_model::NodeId;
use tricord_routing::ShardMap;
use tricord_wire::{DataNode, Error, ErrorKind};

use crate::dialer::Dialer;

/// Cache of data node clients by node ID.
pub(crate) struct DataNodeClients {
    dialer: Arc<dyn Dialer>,
    /// The runtime that drives the connections, regardless of which thread first requests a client.
    runtime: Option<Handle>,
    state: Mutex<ClientCache>,
}

#[derive(Default)]
struct ClientCache {
    local: HashMap<NodeId, Arc<dyn DataNode>>,
    remote: HashMap<NodeId, RemoteClient>,
}

struct RemoteClient {
    address: String,
    client: Arc<dyn DataNode>,
}

impl DataNodeClients {
    pub(crate) fn new(dialer: Arc<dyn Dialer>) -> Self {
        Self { dialer, runtime: Handle::try_current().ok(), state: Mutex::default() }
    }

    pub(crate) fn set_local(&self, node: NodeId, service: Arc<dyn DataNode>) {
        self.state.lock().local.insert(node, service);
    }

    pub(crate) fn is_local(&self, node: NodeId) -> bool {
        self.state.lock().local.contains_key(&node)
    }

    /// Returns the client for `node`. Creates a new client if the node's address in `map` has changed.
    pub(crate) fn get(&self, node: NodeId, map: &ShardMap) -> Result<Arc<dyn DataNode>, Error> {
        let mut state = self.state.lock();
        if let Some(service) = state.local.get(&node) {
            return Ok(service.clone());
        }
        let address = match map.node(node) {
            Some(info) if !info.rpc.is_empty() => info.rpc.as_str(),
            _ => return Err(Error::new(ErrorKind::NotFound, format!("node {node} is not in the shard map"))),
        };
        if let Some(remote) = state.remote.get(&node).filter(|remote| remote.address == address) {
            return Ok(remote.client.clone());
        }
        let _runtime_guard = self.runtime.as_ref().map(Handle::enter);
        let client = self.dialer.data_node(address)?;
        state.remote.retain(|id, _| map.node(*id).is_some());
        state.remote.insert(node, RemoteClient { address: address.to_owned(), client: client.clone() });
        Ok(client)
    }
}

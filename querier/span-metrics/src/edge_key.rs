//! The key of a service graph edge: the services at both ends and the connection type.

use super::labels::{KeyBuffer, LabelKey, key_values};

/// The labels for the values of a key, in order. The last four are the scopes of the two services.
pub(super) const EDGE_LABELS: [&str; 7] = [
    "client",
    "server",
    "connection_type",
    "client_service_namespace",
    "client_deployment_environment_name",
    "server_service_namespace",
    "server_deployment_environment_name",
];
/// Number of values in a key without scopes.
const UNSCOPED_VALUES: usize = 3;

/// The service at one end of an edge. The namespace and the environment are its scope, and may be empty.
#[derive(Debug)]
pub(super) struct GraphNode {
    pub(super) name: Box<str>,
    pub(super) namespace: Box<str>,
    pub(super) environment: Box<str>,
}

impl GraphNode {
    /// Returns the name, namespace and environment.
    pub(super) fn values(&self) -> [&str; 3] {
        [&self.name, &self.namespace, &self.environment]
    }

    /// Returns the values of a peer that sends no spans, such as a database. It is assumed to be in this
    /// service's environment. It has no namespace, because services of several namespaces can share it.
    pub(super) fn peer_values<'a>(&'a self, peer: &'a str) -> [&'a str; 3] {
        [peer, "", &self.environment]
    }
}

/// Builds the key of an edge from the [`GraphNode::values`] of its ends. Scopes are omitted if all are empty.
pub(super) fn build_key<'a>(
    buffer: &'a mut KeyBuffer,
    [client, client_namespace, client_environment]: [&str; 3],
    [server, server_namespace, server_environment]: [&str; 3],
    connection: &str,
) -> &'a [u8] {
    buffer.begin(client.as_bytes()).push(server.as_bytes()).push(connection.as_bytes());
    let scopes = [client_namespace, client_environment, server_namespace, server_environment];
    if scopes.iter().any(|value| !value.is_empty()) {
        for value in scopes {
            buffer.push(value.as_bytes());
        }
    }
    buffer.key()
}

/// Returns the client, server and connection type from which [`build_key`] has built a key.
pub(super) fn parse_key(key: &[u8]) -> ([&str; 3], [&str; 3], &str) {
    let mut values = key_values(key);
    let [client, server, connection, client_namespace, client_environment, namespace, environment] =
        EDGE_LABELS.map(|_| values.next().unwrap_or_default());
    ([client, client_namespace, client_environment], [server, namespace, environment], connection)
}

/// Returns a key without its scopes.
pub(super) fn unscoped_key(key: &[u8]) -> LabelKey {
    let mut values = key_values(key).take(UNSCOPED_VALUES);
    let mut buffer = KeyBuffer::default();
    buffer.begin(values.next().unwrap_or_default().as_bytes());
    for value in values {
        buffer.push(value.as_bytes());
    }
    buffer.key().into()
}

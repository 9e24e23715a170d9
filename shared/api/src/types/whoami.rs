//! The description of a client and of the server that it uses.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::Permission;

use super::access::SignInMethod;

/// The client's tenants and permissions, and the server's features.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Whoami {
    /// The name of the user or token.
    pub name: Option<String>,
    pub authenticated: bool,
    /// How the client signed in, if the request used a session cookie.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub session: Option<SignInMethod>,
    pub tenants: Vec<String>,
    /// Whether the client may access every tenant.
    pub all_tenants: bool,
    pub default_tenant: String,
    /// The permissions that the client has for at least one tenant.
    pub rights: Vec<Permission>,
    pub features: ServerFeatures,
    /// Null if the process has no ingester.
    pub otlp: Option<OtlpPorts>,
    pub version: String,
}

/// The optional APIs that the process serves.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServerFeatures {
    pub admin_api: bool,
    pub ingestion: bool,
}

/// The ports of the process's OTLP listeners.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct OtlpPorts {
    pub grpc_port: u16,
    pub http_port: u16,
}

//! Validates registrations and token changes, and converts them to the types of the replicated state.

use tricord_metadata_client::convert;
use tricord_model::{NodeId, Permission, Tenant};
use tricord_routing::{NodeInfo, NodeRole};
use tricord_runtime::now_ms;
use tricord_wire::proto::metadata as pb;
use tricord_wire::{Error, ErrorKind};

use crate::state::CredentialChange;

/// Maximum length of an address, token, zone or name.
pub(super) const MAX_STRING_BYTES: usize = 256;

/// Validates a token change. The timestamp is taken here and stored in the command, so that all members apply
/// the same value.
pub(super) fn credential_change(request: pb::SetCredentialRequest) -> Result<CredentialChange, Error> {
    let invalid = |message: String| Error::new(ErrorKind::Invalid, message);
    let is_valid_name =
        |name: &str| !name.is_empty() && name.len() <= MAX_STRING_BYTES && !name.contains(char::is_control);
    if !is_valid_name(&request.name) {
        return Err(invalid("a token name must have 1 to 256 bytes and no control characters".to_owned()));
    }
    for tenant in request.tenants.iter().filter(|tenant| *tenant != "*") {
        Tenant::new(tenant).map_err(|error| invalid(format!("tenant {tenant:?}: {error}")))?;
    }

    let parse_permission = |name: &String| {
        Permission::from_name(name)
            .ok_or_else(|| invalid(format!("unknown permission {name:?}: expected read, write or admin")))
    };
    let permissions = request.rights.iter().map(parse_permission).collect::<Result<_, _>>()?;

    let is_hash = |value: &str| value.len() == 64 && value.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !request.add_sha256.is_empty() && !is_hash(&request.add_sha256) {
        return Err(invalid("the SHA-256 hash of a secret must have 64 hex digits".to_owned()));
    }

    let adds_nothing = request.tenants.is_empty()
        && request.rights.is_empty()
        && request.origins.is_empty()
        && request.add_sha256.is_empty();
    if adds_nothing && request.withdraw.is_empty() && !request.remove {
        return Err(invalid("the request specifies no change to the token".to_owned()));
    }

    let non_empty_lowercase =
        |value: String| Some(value.to_ascii_lowercase()).filter(|value| !value.is_empty());
    Ok(CredentialChange {
        name: request.name,
        tenants: request.tenants.into_iter().collect(),
        permissions,
        origins: request.origins.into_iter().collect(),
        add_secret: non_empty_lowercase(request.add_sha256).map(|sha256| (sha256, now_ms() / 1000)),
        revoke_secret: non_empty_lowercase(request.withdraw),
        remove: request.remove,
    })
}

pub(super) fn node_info(request: &pb::RegisterRequest) -> Result<NodeInfo, Error> {
    let invalid = |message: &str| Error::new(ErrorKind::Invalid, message);
    let address = request.address.clone().ok_or_else(|| invalid("the registration has no address"))?;
    let fields = [&request.token, &address.rpc, &address.http, &address.zone, &address.version];
    if request.token.is_empty() || fields.iter().any(|value| value.len() > MAX_STRING_BYTES) {
        return Err(invalid("the registration has no token, or one of its fields exceeds 256 bytes"));
    }

    let role = convert::role_from_name(&address.role)?;
    if matches!(role, NodeRole::Querier | NodeRole::All) && address.rpc.is_empty() {
        return Err(invalid(
            "a data node needs an RPC address that the other roles can reach; set --advertise",
        ));
    }

    Ok(NodeInfo {
        id: NodeId(request.node),
        role,
        rpc: address.rpc,
        http: address.http,
        zone: address.zone,
        version: address.version,
        alive: true,
        draining: false,
        demotion: None,
    })
}

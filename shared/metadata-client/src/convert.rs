//! Conversions between the shard map and its protobuf messages.

use tricord_model::{Epoch, LimitOverrides, NodeId, Permission, ShardId, TokenCredential};
use tricord_routing::{
    DeletionPhase, Demotion, NodeInfo, NodeRole, RestoreState, ShardConfig, ShardMap, StoredWriteRules,
    TenantDeletion,
};
use tricord_wire::proto::metadata as pb;
use tricord_wire::proto::metadata::tenant_deletion::Phase;
use tricord_wire::{Error, ErrorKind};

/// Converts a shard configuration to protobuf.
#[must_use]
pub fn config_to_proto(config: &ShardConfig) -> pb::ShardConfig {
    pb::ShardConfig {
        shard: config.shard.0,
        epoch: config.epoch.0,
        primary: config.primary.map_or(0, |node| node.0),
        in_sync: config.in_sync.iter().map(|node| node.0).collect(),
        joining: config.joining.iter().map(|node| node.0).collect(),
    }
}

/// Converts a shard configuration from protobuf, in which primary 0 means that there is no primary.
#[must_use]
pub fn config_from_proto(config: &pb::ShardConfig) -> ShardConfig {
    ShardConfig {
        shard: ShardId(config.shard),
        epoch: Epoch(config.epoch),
        primary: (config.primary != 0).then_some(NodeId(config.primary)),
        in_sync: config.in_sync.iter().copied().map(NodeId).collect(),
        joining: config.joining.iter().copied().map(NodeId).collect(),
    }
}

/// Converts a shard map to protobuf.
#[must_use]
pub fn map_to_proto(map: &ShardMap) -> pb::ShardMap {
    pb::ShardMap {
        version: map.version,
        cluster_id: map.cluster_id.clone(),
        shards: map.shards.iter().map(config_to_proto).collect(),
        nodes: map.nodes.iter().map(node_to_proto).collect(),
        replicas: map.replicas,
        min_insync: map.min_insync,
        limits: map.limits.iter().map(tenant_limits_to_proto).collect(),
        write_rules: map.write_rules.iter().map(write_rules_to_proto).collect(),
        derives_instances: map.derives_instances,
        tenant_deletions: map.tenant_deletions.iter().map(deletion_to_proto).collect(),
        format_level: map.format_level,
        credentials: map
            .credentials
            .iter()
            .map(|(name, credential)| credential_to_proto(name, credential))
            .collect(),
        // Not part of the map. The metadata service sets it in watch responses.
        rules_revision: 0,
        store_version: 0,
        other_members: Vec::new(),
        base_version: 0,
        restoring: map.restore.backup.clone(),
        restored_epochs: map.restore.epochs.iter().map(|(shard, epoch)| (shard.0, epoch.0)).collect(),
    }
}

/// Converts a shard map from protobuf.
///
/// # Errors
/// `Invalid` if the shards are not numbered consecutively from 0, or a node has a role that this version does
/// not recognize.
pub fn map_from_proto(map: pb::ShardMap) -> Result<ShardMap, Error> {
    let shards: Vec<ShardConfig> = map.shards.iter().map(config_from_proto).collect();
    if shards.iter().enumerate().any(|(index, config)| config.shard.0 as usize != index) {
        return Err(Error::new(
            ErrorKind::Invalid,
            "invalid shard map: shards are not numbered consecutively from 0",
        ));
    }
    Ok(ShardMap {
        version: map.version,
        cluster_id: map.cluster_id,
        shards,
        nodes: map.nodes.into_iter().map(node_from_proto).collect::<Result<_, _>>()?,
        replicas: map.replicas,
        min_insync: map.min_insync,
        limits: map.limits.into_iter().map(tenant_limits_from_proto).collect(),
        write_rules: map.write_rules.into_iter().map(write_rules_from_proto).collect(),
        derives_instances: map.derives_instances,
        tenant_deletions: map.tenant_deletions.into_iter().map(deletion_from_proto).collect(),
        format_level: map.format_level,
        credentials: map.credentials.into_iter().map(credential_from_proto).collect(),
        restore: RestoreState {
            backup: map.restoring,
            epochs: map
                .restored_epochs
                .into_iter()
                .map(|(shard, epoch)| (ShardId(shard), Epoch(epoch)))
                .collect(),
        },
    })
}

/// Returns the shard map that results from applying `delta` to `base`.
///
/// # Errors
/// `Unavailable` if the delta belongs to another version, or `Invalid` for an unknown shard or node role.
pub(crate) fn apply_delta(base: &ShardMap, delta: pb::ShardMap) -> Result<ShardMap, Error> {
    if delta.base_version != base.version {
        let message =
            format!("the shard map delta needs version {}, not {}", delta.base_version, base.version);
        return Err(Error::new(ErrorKind::Unavailable, message));
    }

    let mut map = ShardMap { version: delta.version, ..base.clone() };
    for config in &delta.shards {
        let unknown = || Error::new(ErrorKind::Invalid, format!("shard {} does not exist", config.shard));
        *map.shards.get_mut(config.shard as usize).ok_or_else(unknown)? = config_from_proto(config);
    }
    for node in delta.nodes {
        let node = node_from_proto(node)?;
        match map.nodes.binary_search_by_key(&node.id, |known| known.id) {
            Ok(index) => map.nodes[index] = node,
            Err(index) => map.nodes.insert(index, node),
        }
    }
    Ok(map)
}

fn write_rules_to_proto((tenant, rules): (&String, &StoredWriteRules)) -> (String, pb::WriteRules) {
    (tenant.clone(), pb::WriteRules { revision: rules.revision, text: rules.text.to_string() })
}

fn write_rules_from_proto((tenant, rules): (String, pb::WriteRules)) -> (String, StoredWriteRules) {
    (tenant, StoredWriteRules { revision: rules.revision, text: rules.text.into() })
}

fn deletion_to_proto((tenant, deletion): (&String, &TenantDeletion)) -> pb::TenantDeletion {
    let phase = match deletion.phase {
        DeletionPhase::Scheduled => Phase::Scheduled,
        DeletionPhase::Fencing => Phase::Fencing,
        DeletionPhase::Purging => Phase::Purging,
        DeletionPhase::Deleted => Phase::Deleted,
    };
    pb::TenantDeletion {
        tenant: tenant.clone(),
        phase: phase.into(),
        version: deletion.version,
        remaining_ms: deletion.remaining_ms,
        waits_for: Vec::new(),
    }
}

fn deletion_from_proto(message: pb::TenantDeletion) -> (String, TenantDeletion) {
    let phase = match message.phase() {
        Phase::Scheduled => DeletionPhase::Scheduled,
        Phase::Fencing => DeletionPhase::Fencing,
        Phase::Purging => DeletionPhase::Purging,
        Phase::Deleted => DeletionPhase::Deleted,
    };
    (message.tenant, TenantDeletion { phase, version: message.version, remaining_ms: message.remaining_ms })
}

fn tenant_limits_to_proto((tenant, limits): (&String, &LimitOverrides)) -> pb::TenantLimits {
    pb::TenantLimits { tenant: tenant.clone(), limits: Some(limits_to_proto(limits)) }
}

fn tenant_limits_from_proto(message: pb::TenantLimits) -> (String, LimitOverrides) {
    (message.tenant, limits_from_proto(&message.limits.unwrap_or_default()))
}

/// Generates the conversions between `LimitOverrides` and its protobuf message, which have the same fields.
macro_rules! limits {
    ($($name:ident,)*) => {
        /// Converts a tenant's limit overrides to protobuf.
        #[must_use]
        pub fn limits_to_proto(limits: &LimitOverrides) -> pb::LimitOverrides {
            pb::LimitOverrides { $($name: limits.$name),* }
        }

        /// Converts a tenant's limit overrides from protobuf.
        #[must_use]
        pub fn limits_from_proto(limits: &pb::LimitOverrides) -> LimitOverrides {
            LimitOverrides { $($name: limits.$name),* }
        }
    };
}

limits! {
    rate, burst, max_labels, max_label_name_bytes, max_label_value_bytes, max_series, span_rate, log_rate,
    profile_rate, max_concurrent_queries, max_query_samples, max_query_bytes, max_query_ms,
}

/// Converts a token to protobuf.
#[must_use]
pub fn credential_to_proto(name: &str, credential: &TokenCredential) -> pb::Credential {
    let secrets = credential.secrets.iter();
    pb::Credential {
        name: name.to_owned(),
        tenants: credential.tenants.iter().cloned().collect(),
        rights: credential.rights.iter().map(|permission| permission.as_str().to_owned()).collect(),
        origins: credential.origins.iter().cloned().collect(),
        secrets: secrets
            .map(|(sha256, made_s)| pb::Secret { sha256: sha256.clone(), made_s: *made_s })
            .collect(),
    }
}

/// Converts a token from protobuf and returns it with its name. Permissions that this version does not
/// recognize are dropped, so they grant nothing.
#[must_use]
pub fn credential_from_proto(message: pb::Credential) -> (String, TokenCredential) {
    let credential = TokenCredential {
        tenants: message.tenants.into_iter().collect(),
        rights: message.rights.iter().filter_map(|name| Permission::from_name(name)).collect(),
        origins: message.origins.into_iter().collect(),
        secrets: message.secrets.into_iter().map(|secret| (secret.sha256, secret.made_s)).collect(),
    };
    (message.name, credential)
}

/// Converts a node to protobuf.
#[must_use]
pub fn node_to_proto(node: &NodeInfo) -> pb::NodeInfo {
    let address = pb::NodeAddress {
        role: node.role.as_str().to_owned(),
        rpc: node.rpc.clone(),
        http: node.http.clone(),
        zone: node.zone.clone(),
        version: node.version.clone(),
    };
    let demotion = node.demotion.clone().map(|Demotion { reason, detail }| pb::Demotion { reason, detail });
    pb::NodeInfo {
        node: node.id.0,
        address: Some(address),
        alive: node.alive,
        draining: node.draining,
        demotion,
    }
}

fn node_from_proto(node: pb::NodeInfo) -> Result<NodeInfo, Error> {
    let address = node.address.unwrap_or_default();
    Ok(NodeInfo {
        id: NodeId(node.node),
        role: role_from_name(&address.role)?,
        rpc: address.rpc,
        http: address.http,
        zone: address.zone,
        version: address.version,
        alive: node.alive,
        draining: node.draining,
        demotion: node.demotion.map(|pb::Demotion { reason, detail }| Demotion { reason, detail }),
    })
}

/// Parses a node role.
///
/// # Errors
/// `Invalid` if this version does not recognize the name.
pub fn role_from_name(name: &str) -> Result<NodeRole, Error> {
    NodeRole::from_name(name)
        .ok_or_else(|| Error::new(ErrorKind::Invalid, format!("unknown node role {name:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shard_map_round_trips() {
        let config = ShardConfig {
            shard: ShardId(0),
            epoch: Epoch(7),
            primary: Some(NodeId(2)),
            in_sync: vec![NodeId(2), NodeId(3)],
            joining: vec![NodeId(4)],
        };
        let empty = ShardConfig {
            shard: ShardId(1),
            primary: None,
            in_sync: vec![],
            joining: vec![],
            ..config.clone()
        };
        let node = NodeInfo {
            id: NodeId(2),
            role: NodeRole::Querier,
            rpc: "a:1".into(),
            http: "a:2".into(),
            zone: "z".into(),
            version: "0.1".into(),
            alive: true,
            draining: true,
            demotion: Some(Demotion { reason: "slow_disk".to_owned(), detail: "300 ms".to_owned() }),
        };
        let credential = TokenCredential {
            tenants: ["shop".to_owned()].into(),
            rights: [Permission::Write].into(),
            secrets: [("ab".to_owned(), 7)].into(),
            origins: ["https://shop.example".to_owned()].into(),
        };
        let map = ShardMap {
            version: 9,
            cluster_id: "c".into(),
            shards: vec![config, empty],
            nodes: vec![node],
            replicas: 3,
            min_insync: 2,
            limits: [("shop".to_owned(), LimitOverrides { rate: Some(5), ..LimitOverrides::default() })]
                .into(),
            write_rules: [("shop".to_owned(), StoredWriteRules { revision: 7, text: "[]".into() })].into(),
            derives_instances: true,
            tenant_deletions: [(
                "pay".to_owned(),
                TenantDeletion { phase: DeletionPhase::Purging, version: 8, remaining_ms: 3 },
            )]
            .into(),
            format_level: 2,
            credentials: [("ci".to_owned(), credential)].into(),
            restore: RestoreState { backup: Some("b".into()), epochs: [(ShardId(1), Epoch(4))].into() },
        };
        assert_eq!(map_from_proto(map_to_proto(&map)).unwrap(), map);
    }

    #[test]
    fn rejects_shard_gaps_and_unknown_roles() {
        let gap = pb::ShardMap {
            shards: vec![pb::ShardConfig { shard: 1, ..Default::default() }],
            ..Default::default()
        };
        assert_eq!(map_from_proto(gap).unwrap_err().kind, ErrorKind::Invalid);
        let node = pb::NodeInfo {
            address: Some(pb::NodeAddress { role: "king".into(), ..Default::default() }),
            ..Default::default()
        };
        let unknown_role = pb::ShardMap { nodes: vec![node], ..Default::default() };
        assert_eq!(map_from_proto(unknown_role).unwrap_err().message, "unknown node role \"king\"");
    }
}

//! Authorization of internal RPCs by the role in the caller's certificate.

use axum::http::Method;
use tricord_auth::{Route, RouteAccess, RouteOption};

/// The roles that may call each method. Any peer with a valid certificate may call a method that is not
/// listed.
const ALLOWED_ROLES: [(&str, &[&str]); 45] = [
    ("/tricord.metadata.v1.Metadata/Heartbeat", &["querier"]),
    ("/tricord.metadata.v1.Metadata/Propose", &["querier"]),
    ("/tricord.metadata.v1.Metadata/Raft", &["metadata", "admin"]),
    ("/tricord.metadata.v1.Metadata/Init", &["admin"]),
    ("/tricord.metadata.v1.Metadata/ChangeMember", &["admin"]),
    ("/tricord.metadata.v1.Metadata/Drain", &["admin"]),
    ("/tricord.metadata.v1.Metadata/Gone", &["admin"]),
    ("/tricord.metadata.v1.Metadata/SetReplication", &["admin"]),
    ("/tricord.metadata.v1.Metadata/FinalizeUpgrade", &["admin"]),
    ("/tricord.metadata.v1.Metadata/SetLimits", &["admin"]),
    ("/tricord.metadata.v1.Metadata/DeleteTenant", &["admin"]),
    ("/tricord.metadata.v1.Metadata/SetWriteRules", &["proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/SetCredential", &["proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/SetRestoring", &["admin"]),
    ("/tricord.metadata.v1.Metadata/RuleGroups", &["querier", "proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/SetRuleGroup", &["proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/LeaseRules", &["proxy"]),
    ("/tricord.metadata.v1.Metadata/LeaseScraper", &["ingester", "proxy"]),
    // Ingesters read the sessions and users of the web UI, and stored scrape jobs.
    ("/tricord.metadata.v1.Metadata/ReadRecords", &["ingester", "querier", "proxy", "admin"]),
    // Data nodes store the cutoff of `retention_size`.
    ("/tricord.metadata.v1.Metadata/CommitRecords", &["querier", "proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/CommitSpreadStreams", &["ingester"]),
    ("/tricord.metadata.v1.Metadata/ReportHealth", &["ingester", "querier", "proxy"]),
    ("/tricord.metadata.v1.Metadata/Demote", &["admin"]),
    // Ingesters find the tenants with pushed groups.
    ("/tricord.metadata.v1.Metadata/ListRecordTenants", &["ingester", "querier", "proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/ImportRecords", &["admin"]),
    ("/tricord.datanode.v1.DataNode/ReadMirror", &["admin"]),
    // All roles write self-monitoring data, and a restore with another shard count writes the backup's records.
    ("/tricord.datanode.v1.DataNode/Write", &["ingester", "querier", "proxy", "metadata", "admin"]),
    ("/tricord.datanode.v1.DataNode/TakeRate", &["ingester", "querier", "proxy", "metadata"]),
    ("/tricord.datanode.v1.DataNode/ClaimSamples", &["ingester"]),
    ("/tricord.datanode.v1.DataNode/ReadAgentDictionary", &["ingester"]),
    ("/tricord.datanode.v1.DataNode/DeleteAgentDictionary", &["ingester"]),
    ("/tricord.datanode.v1.DataNode/SyncAgents", &["proxy"]),
    // A backup reads the record of deletions, and a restore repeats them.
    ("/tricord.datanode.v1.DataNode/Delete", &["proxy", "admin"]),
    ("/tricord.datanode.v1.DataNode/Execute", &["proxy", "admin"]),
    ("/tricord.datanode.v1.DataNode/Flush", &["proxy", "admin"]),
    ("/tricord.datanode.v1.DataNode/Replicate", &["querier"]),
    ("/tricord.datanode.v1.DataNode/Beacon", &["querier"]),
    ("/tricord.datanode.v1.DataNode/Probe", &["ingester", "querier", "proxy"]),
    ("/tricord.datanode.v1.DataNode/Checksum", &["querier"]),
    ("/tricord.datanode.v1.DataNode/SyncElections", &["querier"]),
    ("/tricord.datanode.v1.DataNode/InstallSnapshot", &["querier"]),
    ("/tricord.datanode.v1.DataNode/Backup", &["admin"]),
    ("/tricord.datanode.v1.DataNode/Restore", &["admin"]),
    ("/tricord.datanode.v1.DataNode/Status", &["querier", "proxy", "admin"]),
    ("/tricord.metadata.v1.Metadata/Register", &["querier"]),
];

/// Returns whether a peer with `roles` may call `method`.
pub(crate) fn is_authorized(roles: &[String], method: &str) -> bool {
    let allowed = ALLOWED_ROLES.iter().find(|(name, _)| *name == method);
    allowed.is_none_or(|(_, allowed)| roles.iter().any(|role| allowed.contains(&role.as_str())))
}

/// Selects the changes that operators make through RPCs for the audit log. Proxies audit their own requests.
pub(crate) fn find_audited_route(_: &Method, path: &str) -> Option<&'static Route> {
    static AUDITED: Route = Route::without_path(RouteAccess::Any, &[RouteOption::Audited, RouteOption::Grpc]);

    // A flush is recorded only if it confirms expiry.
    if path == "/tricord.datanode.v1.DataNode/Flush" {
        return Some(&AUDITED);
    }

    let method = path.strip_prefix("/tricord.metadata.v1.Metadata/")?;
    matches!(
        method,
        "Init"
            | "ChangeMember"
            | "Drain"
            | "Demote"
            | "Gone"
            | "SetReplication"
            | "FinalizeUpgrade"
            | "SetLimits"
            | "SetCredential"
            | "SetRestoring"
            | "DeleteTenant"
    )
    .then_some(&AUDITED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restricts_methods_by_role() {
        let is_authorized = |role: &str, method: &str| is_authorized(&[role.to_owned()], method);
        let (write, snapshot) =
            ("/tricord.datanode.v1.DataNode/Write", "/tricord.datanode.v1.DataNode/InstallSnapshot");
        assert!(
            is_authorized("ingester", write)
                && is_authorized("querier", snapshot)
                && !is_authorized("proxy", snapshot)
        );
        let watch = "/tricord.metadata.v1.Metadata/Watch";
        assert!(
            ["ingester", "proxy", "querier", "metadata", "admin"]
                .iter()
                .all(|role| is_authorized(role, watch))
        );
        assert!(!is_authorized("ingester", "/tricord.metadata.v1.Metadata/SetCredential"));
        assert!(is_authorized("proxy", "/tricord.metadata.v1.Metadata/SetCredential"));
        assert!(!is_authorized("proxy", "/tricord.metadata.v1.Metadata/DeleteTenant"));
        assert!(is_authorized("ingester", "/tricord.metadata.v1.Metadata/ReadRecords"));
        assert!(!is_authorized("ingester", "/tricord.metadata.v1.Metadata/CommitRecords"));
    }

    #[test]
    fn table_matches_proto_services() {
        let services = concat!(
            include_str!("../../shared/wire/proto/metadata.proto"),
            include_str!("../../shared/wire/proto/datanode.proto")
        );
        for (method, _) in ALLOWED_ROLES {
            let name = method.rsplit('/').next().unwrap();
            assert!(services.contains(&format!("rpc {name}(")), "{method}");
        }
        let methods = services.matches("  rpc ").count();
        // Three methods are open to all roles: watching the shard map, announcing a process, and reading the
        // status.
        assert_eq!(methods, ALLOWED_ROLES.len() + 3);
    }
}

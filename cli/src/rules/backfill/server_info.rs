//! Fetches the evaluation times of the server's rule groups.

use anyhow::{Result, bail};
use tricord_api::client::prometheus::{RuleGroupList, ServerGroup};
use tricord_api::routes::rules;

use crate::client::ApiClient;
use crate::server_checks::fetch_data;

/// Fetches the groups that have recording rules.
pub(super) async fn fetch_groups(server: &ApiClient) -> Result<Vec<ServerGroup>> {
    let request = rules::RULES.request(&()).param("type", "record").param("schedule", true);
    let data: RuleGroupList = fetch_data(server, request.returning()).await?;
    Ok(data.groups)
}

/// Finds the server's group that corresponds to a local group. The server may have the file under a different
/// path.
pub(super) fn find_group<'a>(
    server_groups: &'a [ServerGroup],
    path: &str,
    group: &str,
    namespace: Option<&str>,
) -> Result<Option<&'a ServerGroup>> {
    let same_name: Vec<&ServerGroup> =
        server_groups.iter().filter(|candidate| candidate.name == group).collect();
    let files = || same_name.iter().map(|candidate| candidate.file.as_str()).collect::<Vec<_>>().join(", ");
    if let Some(namespace) = namespace {
        let found = same_name.iter().copied().find(|candidate| candidate.file == namespace);
        // Reject a namespace that is probably misspelled, because it would produce different timestamps than
        // the server's.
        if found.is_none() && !same_name.is_empty() {
            bail!("the server has no group {group} in {namespace}; it has one in {}", files());
        }
        return Ok(found);
    }
    let absolute = std::path::absolute(path).unwrap_or_default().display().to_string();
    if let Some(exact) =
        same_name.iter().find(|candidate| candidate.file == path || candidate.file == absolute)
    {
        return Ok(Some(exact));
    }
    // Prefer the longest common path suffix, which identifies a copy of the same directory tree.
    let common_suffix_len = |candidate: &ServerGroup| {
        let parts = candidate.file.rsplit('/').zip(absolute.rsplit('/'));
        parts.take_while(|(remote, local)| remote == local).count()
    };
    let longest = same_name.iter().copied().map(&common_suffix_len).max().unwrap_or_default().max(1);
    let closest: Vec<&ServerGroup> =
        same_name.iter().copied().filter(|candidate| common_suffix_len(candidate) == longest).collect();
    match (closest.as_slice(), same_name.as_slice()) {
        ([only], _) | ([], [only]) => Ok(Some(only)),
        ([], []) => Ok(None),
        _ => {
            bail!("the server has several groups named {group}, in {}; select one with --namespace", files())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_group_under_different_path() {
        let server_group = |file: &str, name: &str| {
            let text = format!(
                r#"{{"name":"{name}","file":"{file}","interval":30,"phase":1.234,"queryOffset":5,"rules":[]}}"#
            );
            serde_json::from_slice::<ServerGroup>(text.as_bytes()).unwrap()
        };
        let all =
            [server_group("/etc/a.yaml", "g"), server_group("/etc/b.yaml", "g"), server_group("shop", "h")];
        let lookup = |path: &str, group: &str, namespace: Option<&str>| {
            find_group(&all, path, group, namespace)
                .map(|found| found.map(|candidate| candidate.file.clone()))
        };
        assert_eq!(lookup("/etc/a.yaml", "g", None).unwrap().unwrap(), "/etc/a.yaml");
        assert_eq!(lookup("mine/b.yaml", "g", None).unwrap().unwrap(), "/etc/b.yaml");
        assert_eq!(lookup("c.yaml", "h", None).unwrap().unwrap(), "shop");
        assert_eq!(lookup("c.yaml", "g", Some("/etc/a.yaml")).unwrap().unwrap(), "/etc/a.yaml");
        assert!(lookup("a.yaml", "h", Some("other")).unwrap_err().to_string().contains("it has one in shop"));
        assert_eq!(lookup("a.yaml", "i", Some("other")).unwrap(), None);
        assert_eq!(lookup("a.yaml", "i", None).unwrap(), None);
        assert!(lookup("c.yaml", "g", None).unwrap_err().to_string().contains("/etc/a.yaml, /etc/b.yaml"));
        let copies = [server_group("/etc/north/a.yaml", "g"), server_group("/etc/south/a.yaml", "g")];
        let lookup = |path: &str| {
            find_group(&copies, path, "g", None).map(|found| found.map(|candidate| candidate.file.clone()))
        };
        assert_eq!(lookup("south/a.yaml").unwrap().unwrap(), "/etc/south/a.yaml");
        assert!(lookup("west/a.yaml").is_err());
        assert_eq!((all[0].phase_ms(), all[0].interval_ms()), (Some(1234), 30_000));
    }
}

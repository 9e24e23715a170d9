//! Fetches the server's retention and the evaluation times of its rule groups.

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tricord_model::HumanDuration;

use crate::cli::client::Server;

/// Safety margin subtracted from the retention, so that samples do not expire between their query and their
/// write.
const MARGIN_MS: i64 = 10 * 60_000;

/// A rule group as reported by the server's rules API.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServerGroup {
    pub(super) name: String,
    /// The group's file path on the server, or its namespace.
    pub(super) file: String,
    interval: f64,
    /// The offset of evaluations from multiples of the interval, in seconds. Only Tricord reports it.
    phase: Option<f64>,
    query_offset: Option<f64>,
}

impl ServerGroup {
    pub(super) fn interval_ms(&self) -> i64 {
        millis(self.interval)
    }

    pub(super) fn phase_ms(&self) -> Option<i64> {
        self.phase.map(millis)
    }

    pub(super) fn query_offset_ms(&self) -> i64 {
        self.query_offset.map_or(0, millis)
    }
}

fn millis(seconds: f64) -> i64 {
    (seconds * 1000.0).round() as i64
}

/// Fetches the groups that have recording rules.
pub(super) async fn groups(server: &Server) -> Result<Vec<ServerGroup>> {
    #[derive(Deserialize)]
    struct Groups {
        groups: Vec<ServerGroup>,
    }
    let read: Groups = ask(server, "rules", &[("type", "record"), ("schedule", "true")]).await?;
    Ok(read.groups)
}

/// Fetches the maximum age of writable samples in milliseconds: the retention minus a safety margin. Returns
/// `None` if the retention is unknown or unlimited.
pub(super) async fn retention_ms(server: &Server) -> Result<Option<i64>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Info {
        #[serde(default)]
        storage_retention: String,
    }
    let Info { storage_retention } = ask(server, "status/runtimeinfo", &[]).await?;
    let kept = storage_retention.parse::<HumanDuration>().ok().filter(|kept| !kept.is_zero());
    let kept_ms = kept.and_then(|kept| i64::try_from(kept.as_millis()).ok());
    Ok(kept_ms.map(|kept_ms| kept_ms - (kept_ms / 10).min(MARGIN_MS)))
}

async fn ask<T: DeserializeOwned>(server: &Server, endpoint: &str, parameters: &[(&str, &str)]) -> Result<T> {
    #[derive(Deserialize)]
    struct Envelope<T> {
        data: T,
    }
    let answer = server.state(endpoint, parameters).await?;
    if !answer.status.is_success() {
        bail!("{} answered {}: {}", answer.url, answer.status, answer.body.trim());
    }
    let read: Envelope<T> = serde_json::from_str(&answer.body)
        .with_context(|| format!("{} answered something else than Prometheus would", answer.url))?;
    Ok(read.data)
}

/// Finds the server's group that corresponds to a local group. The server may have the file under a different
/// path.
pub(super) fn find<'a>(
    known: &'a [ServerGroup],
    path: &str,
    group: &str,
    namespace: Option<&str>,
) -> Result<Option<&'a ServerGroup>> {
    let named: Vec<&ServerGroup> = known.iter().filter(|known| known.name == group).collect();
    let files = || named.iter().map(|known| known.file.as_str()).collect::<Vec<_>>().join(", ");
    if let Some(namespace) = namespace {
        let found = named.iter().copied().find(|known| known.file == namespace);
        // Reject a namespace that is probably misspelled, because it would produce different timestamps than
        // the server's.
        if found.is_none() && !named.is_empty() {
            bail!("the server has no group {group} in {namespace}, but in {}", files());
        }
        return Ok(found);
    }
    let absolute = std::path::absolute(path).unwrap_or_default().display().to_string();
    if let Some(same) = named.iter().find(|known| known.file == path || known.file == absolute) {
        return Ok(Some(same));
    }
    // Prefer the longest common path suffix, which identifies a copy of the same directory tree.
    let alike = |known: &ServerGroup| {
        let parts = known.file.rsplit('/').zip(absolute.rsplit('/'));
        parts.take_while(|(theirs, ours)| theirs == ours).count()
    };
    let most = named.iter().copied().map(&alike).max().unwrap_or_default().max(1);
    let alike: Vec<&ServerGroup> = named.iter().copied().filter(|known| alike(known) == most).collect();
    match (alike.as_slice(), named.as_slice()) {
        ([one], _) | ([], [one]) => Ok(Some(one)),
        ([], []) => Ok(None),
        _ => bail!("the server has a group {group} in {}: say with --namespace which is meant", files()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_found_under_another_path() {
        let known = |file: &str, name: &str| {
            let text = format!(
                r#"{{"name":"{name}","file":"{file}","interval":30,"phase":1.234,"queryOffset":5,"rules":[]}}"#
            );
            serde_json::from_str::<ServerGroup>(&text).unwrap()
        };
        let all = [known("/etc/a.yaml", "g"), known("/etc/b.yaml", "g"), known("shop", "h")];
        let found = |path: &str, group: &str, namespace: Option<&str>| {
            find(&all, path, group, namespace).map(|found| found.map(|known| known.file.clone()))
        };
        assert_eq!(found("/etc/a.yaml", "g", None).unwrap().unwrap(), "/etc/a.yaml");
        assert_eq!(found("mine/b.yaml", "g", None).unwrap().unwrap(), "/etc/b.yaml");
        assert_eq!(found("c.yaml", "h", None).unwrap().unwrap(), "shop");
        assert_eq!(found("c.yaml", "g", Some("/etc/a.yaml")).unwrap().unwrap(), "/etc/a.yaml");
        assert!(found("a.yaml", "h", Some("other")).unwrap_err().to_string().contains("but in shop"));
        assert_eq!(found("a.yaml", "i", Some("other")).unwrap(), None);
        assert_eq!(found("a.yaml", "i", None).unwrap(), None);
        assert!(found("c.yaml", "g", None).unwrap_err().to_string().contains("/etc/a.yaml, /etc/b.yaml"));
        let copies = [known("/etc/north/a.yaml", "g"), known("/etc/south/a.yaml", "g")];
        let found =
            |path: &str| find(&copies, path, "g", None).map(|found| found.map(|known| known.file.clone()));
        assert_eq!(found("south/a.yaml").unwrap().unwrap(), "/etc/south/a.yaml");
        assert!(found("west/a.yaml").is_err());
        assert_eq!((all[0].phase_ms(), all[0].interval_ms()), (Some(1234), 30_000));
    }
}

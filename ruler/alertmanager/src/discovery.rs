//! Alertmanagers that files and DNS name: looked for again and again, so that a change needs no reload.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tricord_runtime::blocking;

use crate::entry::Group;
use crate::http;
use crate::relabel::LabelSet;

/// How long the answer of a DNS server is waited for.
const DNS_LIMIT: Duration = Duration::from_secs(5);

/// Where an entry looks for Alertmanagers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sources {
    /// Files, with a `*` in the name where there are several.
    pub(crate) files: Vec<PathBuf>,
    pub(crate) names: Vec<Name>,
}

/// A host whose addresses are all of Alertmanagers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) is_v6: bool,
    /// How often it is looked up.
    pub(crate) every: Duration,
}

/// What sources have told so far.
#[derive(Debug)]
pub(crate) struct Discovery {
    sources: Sources,
    files: BTreeMap<PathBuf, Told>,
    names: Vec<(Option<Instant>, Told)>,
}

/// The last good answer of a source stays until there is another one.
#[derive(Debug, Default)]
struct Told {
    groups: Vec<Group>,
    error: Option<String>,
}

impl Told {
    fn take(&mut self, answer: Result<Vec<Group>, String>) {
        match answer {
            Ok(groups) => *self = Self { groups, error: None },
            Err(error) if self.error.as_ref() == Some(&error) => {}
            Err(error) => {
                tracing::warn!(error, "Alertmanagers cannot be looked for: those known from there stay");
                self.error = Some(error);
            }
        }
    }
}

impl Sources {
    pub(crate) fn is_empty(&self) -> bool {
        self.files.is_empty() && self.names.is_empty()
    }
}

impl Discovery {
    fn new(sources: Sources) -> Self {
        let names = sources.names.iter().map(|_| (None, Told::default())).collect();
        Self { sources, files: BTreeMap::new(), names }
    }

    /// One for these sources: a known one where they are the same, with what it was told.
    pub(crate) fn again(sources: &Sources, known: &mut Vec<Self>) -> Self {
        match known.iter().position(|known| known.sources == *sources) {
            Some(at) => known.swap_remove(at),
            None => Self::new(sources.clone()),
        }
    }

    pub(crate) fn is_needed(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Looks again, and gives all that is known.
    pub(crate) async fn look(&mut self) -> Vec<Group> {
        let patterns = self.sources.files.clone();
        let read = blocking(move || {
            let files = patterns.iter().flat_map(|pattern| matching(pattern));
            files.map(|path| (read(&path), path)).collect::<Vec<_>>()
        });
        let read = read.await;
        // A file that is gone names nobody any more.
        self.files.retain(|known, _| read.iter().any(|(_, path)| path == known));
        for (answer, path) in read {
            self.files.entry(path).or_default().take(answer);
        }
        for (name, (asked, told)) in self.sources.names.iter().zip(&mut self.names) {
            if asked.is_none_or(|asked| asked.elapsed() >= name.every) {
                told.take(name.look_up().await);
                *asked = Some(Instant::now());
            }
        }
        let told = self.files.values().chain(self.names.iter().map(|(_, told)| told));
        told.flat_map(|told| told.groups.iter().cloned()).collect()
    }
}

/// The files that a pattern stands for. One without a `*` is there or an error.
fn matching(pattern: &Path) -> Vec<PathBuf> {
    let name = pattern.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let Some((before, after)) = name.split_once('*') else { return vec![pattern.to_owned()] };
    let dir = pattern.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let fits = |name: &str| {
        name.len() >= before.len() + after.len() && name.starts_with(before) && name.ends_with(after)
    };
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let names = entries.filter(|entry| entry.file_name().to_str().is_some_and(fits));
    names.map(|entry| entry.path()).collect()
}

fn read(path: &Path) -> Result<Vec<Group>, String> {
    let text =
        tricord_yaml::decode(&http::read(path)?).map_err(|error| format!("{}: {error}", path.display()))?;
    if text.trim().is_empty() {
        // It may be written at this moment.
        return Err(format!("{} is empty; to name nobody, write []", path.display()));
    }
    let is_json = path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json"));
    let groups: Result<Vec<Group>, String> = match is_json {
        true => serde_json::from_str(&text).map_err(|error| error.to_string()),
        false => tricord_yaml::from_str(&text).map_err(|error| error.to_string()),
    };
    let mut groups = groups.map_err(|error| format!("{}: {error}", path.display()))?;
    for group in &mut groups {
        group.labels.insert("__meta_filepath".to_owned(), path.display().to_string());
    }
    Ok(groups)
}

impl Name {
    async fn look_up(&self) -> Result<Vec<Group>, String> {
        let found = timeout(DNS_LIMIT, tokio::net::lookup_host((self.host.as_str(), self.port))).await;
        let found = found.map_err(|_| format!("{}: no answer from DNS within {DNS_LIMIT:?}", self.host))?;
        let found = found.map_err(|error| format!("{}: {error}", self.host))?;
        let targets =
            found.filter(|address| address.is_ipv6() == self.is_v6).map(|address| address.to_string());
        let labels = LabelSet::from([("__meta_dns_name".to_owned(), self.host.clone())]);
        Ok(vec![Group { targets: targets.collect(), labels }])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn files_come_change_and_go() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        let sources =
            Sources { files: vec![dir.path().join("am-*.yml"), dir.path().join("one.json")], names: vec![] };
        let mut discovery = Discovery::new(sources);
        let mut look = async || {
            let groups = discovery.look().await;
            groups.into_iter().flat_map(|group| group.targets).collect::<Vec<_>>().join(" ")
        };
        write("am-a.yml", "- targets: ['a:9093']");
        write("other.yml", "- targets: ['other:9093']");
        write("one.json", "[{\"targets\": [\"j:9093\"], \"labels\": {\"zone\": \"x\"}}]");
        assert_eq!(look().await, "a:9093 j:9093");
        write("am-b.yml", "- targets: ['b:9093', 'c:9093']");
        // Half of a file, as while it is written.
        write("one.json", "[{\"targets\": [");
        assert_eq!(look().await, "a:9093 b:9093 c:9093 j:9093");
        fs::remove_file(dir.path().join("am-b.yml")).unwrap();
        write("one.json", "[]");
        assert_eq!(look().await, "a:9093");
    }
}

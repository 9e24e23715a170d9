//! Runs the dynamic sources, and merges their targets for each subscriber.

use std::sync::{Arc, Weak};

use futures::future::select_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tricord_relabel::LabelSet;

use crate::config::{DiscoverySources, DynamicSource};
use crate::kubernetes::{self, KubernetesWatches};
use crate::source::{SourceState, TargetPublisher};
use crate::{dns, file, polling};

/// Runs one task for each distinct source. Clones share the tasks.
#[derive(Clone, Default)]
pub struct DiscoveryManager {
    tasks: Arc<Mutex<Vec<Weak<SourceTask>>>>,
    watches: KubernetesWatches,
}

/// A running source, which stops when its last subscriber is dropped.
#[derive(Debug)]
struct SourceTask {
    source: DynamicSource,
    /// Keeps the channel open even if the task ends.
    publisher: TargetPublisher,
    handle: JoinHandle<()>,
}

impl Drop for SourceTask {
    fn drop(&mut self) {
        self.handle.abort();
    }
}

impl DiscoveryManager {
    /// Starts the sources that are not running yet. On a reload, subscribe before dropping the previous
    /// [`Discovery`], so that unchanged sources keep their targets.
    ///
    /// # Panics
    /// If a source has to be started outside a Tokio runtime.
    #[must_use]
    pub fn subscribe(&self, sources: &DiscoverySources) -> Discovery {
        let mut registered = self.tasks.lock();
        registered.retain(|task| task.strong_count() > 0);
        let mut tasks = Vec::new();
        for source in &sources.dynamic {
            let running = registered.iter().filter_map(Weak::upgrade).find(|task| task.source == *source);
            tasks.push(running.unwrap_or_else(|| {
                let task = Arc::new(self.start(source));
                registered.push(Arc::downgrade(&task));
                task
            }));
        }
        Discovery {
            static_targets: sources.static_targets().to_vec(),
            states: tasks.iter().map(|task| task.publisher.subscribe()).collect(),
            _tasks: tasks,
            has_changed: true,
        }
    }

    fn start(&self, source: &DynamicSource) -> SourceTask {
        let publisher = TargetPublisher::new();
        let output = publisher.clone();
        let handle = match source.clone() {
            DynamicSource::File(pattern) => tokio::spawn(file::run(pattern, output)),
            DynamicSource::Http(source) => tokio::spawn(polling::run(*source, output)),
            DynamicSource::Dns(name) => tokio::spawn(dns::run(name, output)),
            DynamicSource::Kubernetes(source) => {
                tokio::spawn(kubernetes::run(*source, self.watches.clone(), output))
            }
            DynamicSource::Consul(source) => tokio::spawn(polling::run(*source, output)),
            DynamicSource::Docker(source) => tokio::spawn(polling::run(*source, output)),
            DynamicSource::Ec2(source) => tokio::spawn(polling::run(*source, output)),
        };
        SourceTask { source: source.clone(), publisher, handle }
    }
}

/// A subscription to the targets of one [`DiscoverySources`].
#[derive(Debug)]
pub struct Discovery {
    static_targets: Vec<Arc<LabelSet>>,
    states: Vec<watch::Receiver<SourceState>>,
    _tasks: Vec<Arc<SourceTask>>,
    /// Whether there is a change that `take_changed` has not reported and `states` no longer show.
    has_changed: bool,
}

impl Discovery {
    /// Returns the static targets, followed by the last known targets of each source.
    #[must_use]
    pub fn targets(&self) -> Vec<Arc<LabelSet>> {
        let mut targets = self.static_targets.clone();
        for state in &self.states {
            targets.extend_from_slice(&state.borrow().targets);
        }
        targets
    }

    /// Returns whether the targets, errors or readiness have changed since the last call. The first call
    /// returns true. Call it before [`Discovery::targets`], so that no change is missed.
    pub fn take_changed(&mut self) -> bool {
        for state in &mut self.states {
            self.has_changed |= state.borrow_and_update().has_changed();
        }
        std::mem::take(&mut self.has_changed)
    }

    /// Waits for a change of a dynamic source, after which [`Discovery::take_changed`] returns true. It is
    /// cancel-safe, and never completes if there are only static targets.
    pub async fn changed(&mut self) {
        if self.states.is_empty() {
            return std::future::pending().await;
        }
        let changes: Vec<_> = self.states.iter_mut().map(watch::Receiver::changed).map(Box::pin).collect();
        // The channels stay open, because `_tasks` holds their senders.
        let _ = select_all(changes).await;
        self.has_changed = true;
    }

    /// Returns whether every source has succeeded or failed at least once.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.states.iter().all(|state| state.borrow().is_ready)
    }

    /// Returns the error of each source that is currently failing.
    #[must_use]
    pub fn errors(&self) -> Vec<String> {
        self.states.iter().filter_map(|state| state.borrow().error.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::time::Duration;

    use super::*;
    use crate::config::DiscoveryConfig;

    fn addresses(discovery: &Discovery) -> Vec<String> {
        discovery.targets().iter().map(|labels| labels["__address__"].clone()).collect()
    }

    async fn wait_until(discovery: &mut Discovery, condition: impl Fn(&Discovery) -> bool) {
        while !condition(discovery) {
            tokio::time::timeout(Duration::from_secs(60), discovery.changed()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn subscribers_share_a_source_until_the_last_one_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let text = "{static_configs: [{targets: [s]}], file_sd_configs: [{files: [a.yml]}]}";
        let sources =
            tricord_yaml::from_str::<DiscoveryConfig>(text).unwrap().into_sources(dir.path()).unwrap();
        fs::write(dir.path().join("a.yml"), "- target: [a]").unwrap();
        let manager = DiscoveryManager::default();
        let mut first = manager.subscribe(&sources);
        assert!(first.take_changed() && !first.take_changed() && !first.is_ready());
        wait_until(&mut first, Discovery::is_ready).await;
        assert!(first.take_changed() && first.errors()[0].contains("unknown field"));

        fs::write(dir.path().join("a.yml"), "- targets: [a]").unwrap();
        wait_until(&mut first, |discovery| discovery.targets().len() == 2).await;
        assert!(first.errors().is_empty());
        let second = manager.subscribe(&sources);
        drop(first);
        assert_eq!(addresses(&second), ["s", "a"]);
        drop(second);
        assert_eq!(addresses(&manager.subscribe(&sources)), ["s"]);
    }
}

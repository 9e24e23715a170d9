//! Reloads configuration files while the process runs. If a file becomes invalid, the error is logged and the
//! previous configuration stays in effect.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

use crate::config::{FileContent, WatchedFile};
use crate::server::process::ProcessContext;

/// Poll interval for file changes. Contents are compared, not timestamps, because a mounted ConfigMap changes
/// through a symlink.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a changed file is read, because it may still be being written.
const DEBOUNCE: Duration = Duration::from_millis(200);

impl<C: FileContent> WatchedFile<C> {
    /// Calls `apply` with the parsed file now and after each change, until shutdown. The metric `gauge_name`
    /// reports whether the last reload succeeded.
    pub(crate) fn watch(
        self,
        process: &mut ProcessContext,
        gauge_name: &str,
        apply: impl FnMut(C::ParsedConfig) + Send + 'static,
    ) {
        Self::watch_all(vec![self], process, gauge_name, |_| std::future::ready(Ok(())), apply);
    }

    /// Like [`Self::watch`], for files that reload independently and share one metric. `check` can reject a change,
    /// which is then tried again at every poll.
    pub(crate) fn watch_all<F: Future<Output = Result<()>> + Send + 'static>(
        files: Vec<Self>,
        process: &mut ProcessContext,
        gauge_name: &str,
        check: impl Fn(&C::ParsedConfig) -> F + Send + Sync + 'static,
        mut apply: impl FnMut(C::ParsedConfig) + Send + 'static,
    ) {
        let reload_successful = process
            .metrics
            .gauge(gauge_name, &format!("Whether the last reload of the {} succeeded", C::DESCRIPTION));
        reload_successful.set(1);

        let mut active_files = Vec::new();
        for Self { path, content, parsed } in files {
            apply(parsed);
            active_files.push(ActiveFile { path, content, last_error: None });
        }

        let digests = process.setting_digests.clone();
        let publish_digests = move |files: &[ActiveFile<C>]| {
            digests.set_files(files.iter().filter_map(|file| file.content.shared_digest()))
        };
        publish_digests(&active_files);

        let shutdown = process.frontend_shutdown.clone();
        let mut requests = process.reloader.subscribe();
        process.spawn_frontend(async move {
            loop {
                let request = tokio::select! {
                    () = shutdown.cancelled() => return Ok(()),
                    () = tokio::time::sleep(POLL_INTERVAL) => None,
                    Some(request) = requests.recv() => Some(request),
                };

                let mut has_changed = false;
                for file in &mut active_files {
                    if let Some(parsed) = file.reload(&check).await {
                        apply(parsed);
                        has_changed = true;
                    }
                }
                if has_changed {
                    publish_digests(&active_files);
                }

                let error = active_files.iter().find_map(ActiveFile::describe_error);
                reload_successful.set(error.is_none().into());
                if let Some(request) = request {
                    // The client may have disconnected.
                    let _ = request.send(error);
                }
            }
        });
    }
}

/// The content that is in effect, and the result of the last reload.
struct ActiveFile<C> {
    path: PathBuf,
    content: C,
    last_error: Option<String>,
}

impl<C: FileContent> ActiveFile<C> {
    /// Returns the parsed file if it has changed and is valid, and `check` accepts it.
    async fn reload<F: Future<Output = Result<()>>>(
        &mut self,
        check: &impl Fn(&C::ParsedConfig) -> F,
    ) -> Option<C::ParsedConfig> {
        let path = self.path.clone();
        let current = self.content.clone();
        let changed = tricord_runtime::blocking(move || read_if_changed(&path, &current)).await;
        let changed = match changed {
            Ok(Some((content, parsed))) => {
                let verdict = check(&parsed);
                verdict.await.map(|()| Some((content, parsed)))
            }
            other => other,
        };

        let file = C::display_path(&self.path);
        let previous_error = self.last_error.take();
        match changed {
            Ok(Some((content, parsed))) => {
                tracing::info!(%file, "reloaded {}", C::DESCRIPTION);
                self.content = content;
                return Some(parsed);
            }
            Ok(None) if previous_error.is_some() => {
                tracing::info!(%file, "{} file is valid again and matches the active configuration", C::DESCRIPTION);
            }
            Ok(None) => {}
            Err(error) => self.last_error = Some(format!("{error:#}")),
        }

        if let Some(error) = self.last_error.as_ref().filter(|_| self.last_error != previous_error) {
            tracing::error!(%file, error, "cannot reload {}; keeping the previous configuration", C::DESCRIPTION);
        }
        None
    }

    fn describe_error(&self) -> Option<String> {
        let error = self.last_error.as_ref()?;
        Some(format!("{} {}: {error}", C::DESCRIPTION, C::display_path(&self.path)))
    }
}

/// Returns the new content and its parsed form, or `None` if the file has not changed.
fn read_if_changed<C: FileContent>(path: &Path, current: &C) -> Result<Option<(C, C::ParsedConfig)>> {
    if C::read(path).is_ok_and(|content| content == *current) {
        return Ok(None);
    }
    std::thread::sleep(DEBOUNCE);
    let content = C::read(path)?;
    if content == *current {
        return Ok(None);
    }
    let parsed = content.parse()?;
    content.check_reload(current)?;
    Ok(Some((content, parsed)))
}

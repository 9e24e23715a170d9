//! Reloads configuration files while the process runs. If a file becomes invalid, the error is logged and the
//! previous configuration stays in effect.

use std::path::Path;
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
        mut apply: impl FnMut(C::ParsedConfig) + Send + 'static,
    ) {
        let Self { path, content, parsed } = self;
        let reload_successful = process
            .metrics
            .gauge(gauge_name, &format!("Whether the last reload of the {} succeeded", C::DESCRIPTION));
        reload_successful.set(1);
        apply(parsed);

        let shutdown = process.frontend_shutdown.clone();
        let mut requests = process.reloader.subscribe();
        process.spawn_frontend(async move {
            let mut current = content;
            let mut last_error = None;
            loop {
                let request = tokio::select! {
                    () = shutdown.cancelled() => return Ok(()),
                    () = tokio::time::sleep(POLL_INTERVAL) => None,
                    Some(request) = requests.recv() => Some(request),
                };

                let previous = (path.clone(), current.clone());
                let changed = tricord_runtime::blocking(move || read_if_changed(&previous.0, &previous.1)).await;
                let error = match changed {
                    Ok(None) => {
                        if last_error.is_some() {
                            tracing::info!(
                                file = %C::display_path(&path), "{} file is valid again and matches the active configuration", C::DESCRIPTION
                            );
                        }
                        None
                    }
                    Ok(Some((content, parsed))) => {
                        tracing::info!(file = %C::display_path(&path), "reloaded {}", C::DESCRIPTION);
                        apply(parsed);
                        current = content;
                        None
                    }
                    Err(error) => Some(format!("{error:#}")),
                };

                if let Some(error) = error.as_ref().filter(|error| last_error.as_ref() != Some(*error)) {
                    tracing::error!(
                        file = %C::display_path(&path), error, "cannot reload {}; keeping the previous configuration", C::DESCRIPTION
                    );
                }
                reload_successful.set(error.is_none().into());

                if let Some(request) = request {
                    let describe = |error: &String| format!("{} {}: {error}", C::DESCRIPTION, C::display_path(&path));
                    // The client may have disconnected.
                    let _ = request.send(error.as_ref().map(describe));
                }
                last_error = error;
            }
        });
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
    Ok(Some((content, parsed)))
}

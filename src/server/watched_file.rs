//! Reloads configuration files while the process runs. If a file becomes invalid, the error is logged and the
//! previous configuration stays in effect.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use crate::config::{Content, RulesFile};
use crate::server::process::Process;

/// Poll interval for file changes. Contents are compared, not timestamps, because a mounted ConfigMap changes
/// through a symlink.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before a changed file is read, because it may still be being written.
const DEBOUNCE: Duration = Duration::from_millis(200);

impl<C: Content> RulesFile<C> {
    /// Calls `apply` with the parsed file now and after each change, until shutdown. The metric named `gauge`
    /// reports whether the last reload succeeded.
    pub(crate) fn follow(
        self,
        process: &mut Process,
        gauge: &str,
        mut apply: impl FnMut(C::Rules) + Send + 'static,
    ) {
        let Self { path, content, rules } = self;
        let is_good = process
            .metrics
            .gauge(gauge, &format!("Whether the file with {} is in force as it is now", C::NAME));
        is_good.set(1);
        apply(rules);
        let shutdown = process.front.clone();
        process.on_front(async move {
            let (mut current, mut last_error) = (content, None);
            while tokio::time::timeout(POLL_INTERVAL, shutdown.cancelled()).await.is_err() {
                let known = (path.clone(), current.clone());
                let changed = tricord_runtime::blocking(move || read_if_changed(&known.0, &known.1)).await;
                let error = match changed {
                    Ok(None) => {
                        if last_error.is_some() {
                            tracing::info!(
                                file = %path.display(), "the file with {} says again what is in force", C::NAME
                            );
                        }
                        None
                    }
                    Ok(Some((content, rules))) => {
                        tracing::info!(file = %path.display(), "the file with {} has changed, and is in force", C::NAME);
                        apply(rules);
                        current = content;
                        None
                    }
                    Err(error) => Some(format!("{error:#}")),
                };
                if let Some(error) = error.as_ref().filter(|error| last_error.as_ref() != Some(*error)) {
                    tracing::error!(
                        file = %path.display(), error, "the file with {} is wrong: the former ones stay in force", C::NAME
                    );
                }
                is_good.set(error.is_none().into());
                last_error = error;
            }
            Ok(())
        });
    }
}

/// Returns the new content and its parsed form, or `None` if the file has not changed.
fn read_if_changed<C: Content>(path: &Path, current: &C) -> Result<Option<(C, C::Rules)>> {
    if C::read(path).is_ok_and(|content| content == *current) {
        return Ok(None);
    }
    std::thread::sleep(DEBOUNCE);
    let content = C::read(path)?;
    if content == *current {
        return Ok(None);
    }
    let rules = content.rules()?;
    Ok(Some((content, rules)))
}

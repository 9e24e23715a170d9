//! Computes summaries of past data at most once. [`summary_reuse`] decides how long they are valid.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tricord_engine::Error;
use tricord_engine::summary_reuse::{self, SummaryHandle, SummaryKey};

use super::{CorrelationSession, SessionOutcome};

/// The items of a summary, and the warnings of its queries.
struct CachedSummary<T> {
    items: Arc<[T]>,
    outcome: SessionOutcome,
}

impl CorrelationSession<'_> {
    /// Returns a session for the queries of one summary. It has its own memory and warnings.
    #[must_use]
    pub fn fork(&self) -> Self {
        Self {
            engine: self.engine,
            context: self.next_context(),
            outcome: Mutex::default(),
            memory: Mutex::default(),
            validated: Arc::clone(&self.validated),
            shared_operations: OnceLock::new(),
            recent_changes: OnceLock::new(),
        }
    }

    /// Shortens the timeout of the session's queries.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { context: self.context.with_timeout(timeout), ..self }
    }

    /// Turns an error into a warning, because old data that cannot be read must not hide a current problem.
    pub fn skip_failed<T>(&self, what: &str, result: Result<Vec<T>, Error>) -> Vec<T> {
        let report = |error: &Error| {
            self.warn(format!("skipped {what}: {error}"));
            self.outcome.lock().lacks_history |= !matches!(error, Error::Execution(_));
        };
        result.inspect_err(report).unwrap_or_default()
    }

    /// Returns whether [`Self::skip_failed`] has skipped data that a later query may read.
    pub fn lacks_history(&self) -> bool {
        self.outcome.lock().lacks_history
    }

    /// Returns the time before which the tenant's data has expired.
    pub fn horizon_ms(&self) -> Result<i64, Error> {
        Ok(self.engine.settings().horizon_ms(self.context.single_tenant()?, self.context.now_ms()))
    }

    async fn find_summary(&self, mut key: SummaryKey) -> Result<SummaryHandle<'_>, Error> {
        for signal in &key.signals {
            if !self.validated.lock().contains(signal) {
                summary_reuse::validate(self.engine, &self.next_context(), *signal).await?;
                self.validated.lock().insert(*signal);
            }
        }

        key.name.extend(self.context.members().flat_map(|member| [" ", member.name.as_str()]));
        Ok(SummaryHandle::new(self.engine, self.context.single_tenant()?, key))
    }

    /// Returns a cached summary, or else the result of `compute`, whose queries must run in `fork`. Each item has about
    /// `heap_bytes` in addition to its own size.
    pub async fn load_summary<T: Send + Sync + 'static>(
        &self,
        key: SummaryKey,
        heap_bytes: usize,
        fork: &CorrelationSession<'_>,
        compute: BoxFuture<'_, Result<Vec<T>, Error>>,
    ) -> Result<Arc<[T]>, Error> {
        self.load_sized_summary(key, &|_| heap_bytes, fork, compute).await
    }

    /// Like [`Self::load_summary`], for items of different sizes.
    pub(super) async fn load_sized_summary<T: Send + Sync + 'static>(
        &self,
        key: SummaryKey,
        heap_bytes: &(dyn Fn(&T) -> usize + Sync),
        fork: &CorrelationSession<'_>,
        compute: BoxFuture<'_, Result<Vec<T>, Error>>,
    ) -> Result<Arc<[T]>, Error> {
        let handle = self.find_summary(key).await?;
        let summary = if let Some(cached) = handle.get::<CachedSummary<T>>() {
            cached
        } else {
            let items: Arc<[T]> = compute.await?.into();
            let bytes = items.iter().map(|item| size_of::<T>() + heap_bytes(item)).sum();
            let summary = Arc::new(CachedSummary { items, outcome: fork.outcome.lock().clone() });
            if !fork.has_outage() {
                handle.store(summary.clone(), bytes, summary.outcome.warnings.is_empty());
            }
            summary
        };

        let mut outcome = self.outcome.lock();
        outcome.lacks_history |= summary.outcome.lacks_history;
        outcome.missing.extend(summary.outcome.missing.iter().cloned());
        outcome.warnings.extend(summary.outcome.warnings.iter().cloned());
        Ok(Arc::clone(&summary.items))
    }
}

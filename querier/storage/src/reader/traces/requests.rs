//! Reads requests from summaries. Segments and generations are immutable, so the read cache keeps their summaries, and
//! a repeated query decodes only the new spans.

use std::ops::ControlFlow;
use std::sync::Arc;

use tricord_model::Labels;

use super::distinct_spans::DistinctSpanScan;
use super::duplicates::DuplicateFilter;
use super::range_to_ms;
use super::source::SpanSource;
use crate::Error;
use crate::generation::CacheKeyKind;
use crate::reader::StoreReader;
use crate::signal::Signal;
use crate::traces::request_summary::RequestSummaryBuilder;
use crate::traces::{BlockPredicate, RequestRow};

/// Receives services and their requests, and returns whether to continue.
type RequestVisitor<'v> = &'v mut dyn FnMut(&[Labels], &[RequestRow]) -> ControlFlow<()>;

impl StoreReader {
    /// Visits each request that starts in an inclusive range once. With `service`, those of other names may be omitted.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`].
    pub fn scan_requests(
        &self,
        range: (u64, u64),
        service: Option<&str>,
        visit: RequestVisitor<'_>,
    ) -> Result<(), Error> {
        let range = (range.0.max(self.horizon_ns()), range.1);
        // A scan narrows its predicate to its own time range, so scans must not share one.
        let predicate = || BlockPredicate::default().with_service(service).span_local(service.is_some());
        let mut builder = RequestSummaryBuilder::default();
        let mut summarize = |source: &SpanSource<'_>, range, duplicates: &mut DuplicateFilter| {
            builder.range = range;
            DistinctSpanScan::new(self, &predicate(), &mut builder).visit_source(source, duplicates)?;
            Ok::<_, Error>(builder.finish())
        };

        for (window_ms, sources) in self.span_sources(range, &predicate())? {
            for sources in sources.chunk_by(SpanSource::is_same_shard) {
                let mut duplicates = self.duplicate_filter(sources, None)?;
                let has_all_spans = window_ms >= self.horizon_ms && !duplicates.is_enabled();

                for source in sources {
                    self.check_cancel()?;
                    let summary = match self.summary_key(source, service).filter(|_| has_all_spans) {
                        Some(key) => self
                            .core
                            .cache
                            .get_or_load(key, || summarize(source, (0, u64::MAX), &mut duplicates))?,
                        None => Arc::new(summarize(source, range, &mut duplicates)?),
                    };

                    let requests =
                        &summary.requests[summary.requests.partition_point(|one| one.start_ns < range.0)..];
                    let requests = &requests[..requests.partition_point(|one| one.start_ns <= range.1)];
                    if visit(&summary.services, requests).is_break() {
                        return Ok(());
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the cache key of a source's summary, unless some of its spans are hidden or it may be too large.
    fn summary_key(&self, source: &SpanSource<'_>, service: Option<&str>) -> Option<u128> {
        let max_spans = self.core.cache.max_item_bytes / size_of::<RequestRow>() as u64;
        let is_large = source.generation().is_some_and(|((_, entry), _)| {
            entry.records[Signal::Traces] > max_spans * u64::from(entry.window_count)
        });

        let mut key = self.core.cache.key(CacheKeyKind::RequestSummary);
        source.add_to_key(key.bytes(self.tenant.as_str().as_bytes()));
        if let Some(name) = service {
            key.bytes(name.as_bytes());
        }
        (source.sampling.is_empty() && !is_large).then(|| key.finish())
    }

    /// Returns whether sampling may have dropped stored spans that start at or after `start_ns`.
    ///
    /// # Errors
    /// Fails if a shard is no longer readable.
    pub fn has_sampled_spans(&self, start_ns: u64) -> Result<bool, Error> {
        let (start_ms, _) = range_to_ms(start_ns, start_ns);
        for handle in self.handles.iter() {
            if self.lock_shard(handle)?.tombstones.sampled_until(&self.tenant) >= Some(start_ms) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

//! Small named documents of a tenant, such as tag tables.
//!
//! Each version of a document is a log stream with one record in the tenant's `documents` archive, and the
//! highest version is current. All documents of one kind are on one shard. A read lists the streams, which
//! takes one request to one data node, and fetches only the bodies that are not cached. It therefore sees
//! every acknowledged write, from any proxy. `docs/internals/storage.md` describes the layout.
//!
//! No function takes an admission permit, and a missing shard is always an error. Of two concurrent writes, the
//! later one wins, so edits by users run under an [edit lock](crate::edit_lock).

use std::any::{Any, TypeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::future::try_join_all;
use tricord_fragment::FragmentBody;
use tricord_fragment::log::{LogLinesQuery, LogStreamsQuery, StreamDetail};
use tricord_logql::ast::Expr;
use tricord_model::{DeletionSpec, Labels, Matcher, ShardId, Tenant};
use tricord_routing::target_shard;

use crate::context::QueryContext;
use crate::delete_command::delete_in_shards;
use crate::document_cache::DocumentKey;
use crate::engine::Engine;
use crate::error::Error;
use crate::merge::lists::merge_series;
use crate::merge::logql::merge_lines;
use crate::plan::target::ScrapeTarget;
use crate::resources::MAX_INLINE_MERGE_BYTES;
use crate::scatter::{ReplicaSelection, ScatterResult, ShardSelection};
use crate::tenant_fanout::fetch;
use crate::write::{LogRecord, write_logs_in_context};

/// Maximum size of a document's body.
pub const MAX_DOCUMENT_BYTES: usize = 4 << 20;
/// Maximum number of documents of one kind per tenant.
const MAX_DOCUMENTS: usize = 1000;
const MAX_NAME_BYTES: usize = 256;
/// If a document has this many versions, a write first deletes the old versions of all documents of its kind. A shard
/// holds a limited number of tombstones, so versions are not deleted one at a time.
const MAX_VERSIONS: usize = 8;
const MAX_VERSIONS_PER_DELETE: usize = 128;
/// The name of the archive, and the `job` label of its streams.
const ARCHIVE: &str = "documents";
/// The timestamp of every record. With a fixed timestamp, reads and deletes touch only one window.
const RECORD_TIME_MS: i64 = 1;
const RECORD_TIME_NS: i64 = RECORD_TIME_MS * 1_000_000;
/// The number of bodies that one read fetches concurrently.
const FETCH_CONCURRENCY: usize = 8;
/// A read starts over if a version is deleted before its body has been fetched.
const MAX_READ_ATTEMPTS: usize = 3;

/// The current version of a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    /// The name, which is unique within the tenant and kind.
    pub name: String,
    /// The time of the last write, in Unix milliseconds.
    pub updated_ms: i64,
    /// The content.
    pub body: Bytes,
}

/// Parses a document, and returns the result with its memory size in bytes.
pub(crate) type DocumentParser<T> = fn(Document) -> Result<(T, u64), Error>;

/// Creates or replaces a document, and returns after it is durable.
///
/// # Errors
/// [`Error::BadData`] if the name is invalid or a limit is exceeded, and the errors of [`write_logs_in_context`].
#[tricord_runtime::boxed_future]
pub async fn put(
    engine: &Engine,
    context: &QueryContext,
    kind: &str,
    name: &str,
    body: Bytes,
) -> Result<(), Error> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES || !name.bytes().all(|byte| matches!(byte, b' '..=b'~'))
    {
        return Err(Error::BadData(format!(
            "invalid name: use 1 to {MAX_NAME_BYTES} printable ASCII characters"
        )));
    }
    if body.len() > MAX_DOCUMENT_BYTES {
        return Err(Error::BadData(format!(
            "{name:?} needs {} bytes of storage, which exceeds the limit of {MAX_DOCUMENT_BYTES}",
            body.len()
        )));
    }

    let collection = DocumentCollection::new(engine, context, kind)?;
    let documents = collection.list_versions().await?;
    let versions = documents.get(name).map_or(&[][..], Vec::as_slice);
    if versions.is_empty() && documents.len() >= MAX_DOCUMENTS {
        return Err(Error::BadData(format!(
            "the tenant has reached the limit of {MAX_DOCUMENTS} documents of kind {kind:?}; delete some"
        )));
    }

    if versions.len() >= MAX_VERSIONS {
        let mut superseded = list_superseded(&documents);
        superseded.truncate(MAX_VERSIONS_PER_DELETE);
        collection.delete_versions(&superseded).await?;
    }

    // The new version must be the highest even if another proxy's clock is ahead.
    let previous_ms = versions.last().map_or(0, |version| updated_ms(version));
    let version = format_version(tricord_runtime::now_ms().max(previous_ms + 1), &body);
    let record = LogRecord {
        labels: Labels::from_pairs([
            ("instance", kind),
            ("job", ARCHIVE),
            ("name", name),
            ("version", version.as_str()),
        ]),
        time_ns: RECORD_TIME_NS,
        line: BASE64.encode(&body),
        metadata: Vec::new(),
    };
    write_logs_in_context(engine, &collection.context, &[record]).await
}

/// Deletes all versions of a document. Returns whether it existed.
///
/// # Errors
/// [`Error::Unavailable`] if the shard is missing.
#[tricord_runtime::boxed_future]
pub async fn remove(engine: &Engine, context: &QueryContext, kind: &str, name: &str) -> Result<bool, Error> {
    let collection = DocumentCollection::new(engine, context, kind)?;
    let Some(versions) = collection.list_versions().await?.remove(name) else { return Ok(false) };

    // Name the versions, so that a delayed delete cannot remove the result of a later edit.
    collection.delete(collection.format_selector(name, &versions.join("|"))).await?;
    Ok(true)
}

/// Deletes all but the current versions of the documents of a kind.
///
/// # Errors
/// [`Error::Unavailable`] if the shard is missing.
#[tricord_runtime::boxed_future]
pub async fn remove_superseded(engine: &Engine, context: &QueryContext, kind: &str) -> Result<(), Error> {
    let collection = DocumentCollection::new(engine, context, kind)?;
    let documents = collection.list_versions().await?;
    let superseded = list_superseded(&documents);
    for versions in superseded.chunks(MAX_VERSIONS_PER_DELETE) {
        collection.delete_versions(versions).await?;
    }
    Ok(())
}

/// Returns the documents of a kind, sorted by name.
///
/// # Errors
/// [`Error::Unavailable`] if the shard is missing.
#[tricord_runtime::boxed_future]
pub async fn list(engine: &Engine, context: &QueryContext, kind: &str) -> Result<Vec<Arc<Document>>, Error> {
    fn keep_unparsed(document: Document) -> Result<(Document, u64), Error> {
        let bytes = document.body.len() as u64;
        Ok((document, bytes))
    }
    list_parsed(engine, context, kind, keep_unparsed).await
}

/// Like [`list`], but returns and caches the results of `parse` instead of the documents.
pub(crate) async fn list_parsed<T: Any + Send + Sync>(
    engine: &Engine,
    context: &QueryContext,
    kind: &str,
    parse: DocumentParser<T>,
) -> Result<Vec<Arc<T>>, Error> {
    let collection = DocumentCollection::new(engine, context, kind)?;
    for _ in 0..MAX_READ_ATTEMPTS {
        let mut current = Vec::new();
        for (name, mut versions) in collection.list_versions().await? {
            current.push((name, versions.pop().unwrap_or_default()));
        }

        let mut loaded = Vec::with_capacity(current.len());
        for group in current.chunks(FETCH_CONCURRENCY) {
            let mut loads = Vec::new();
            for (name, version) in group {
                loads.push(collection.load(name, version, parse));
            }
            loaded.extend(try_join_all(loads).await?);
        }

        if let Some(documents) = loaded.into_iter().collect::<Option<Vec<_>>>() {
            return Ok(documents);
        }
    }
    Err(Error::Unavailable(format!("documents of kind {kind:?} changed while they were read; retry")))
}

/// Returns a version name. Names sort by time, and equal names imply equal bodies.
fn format_version(updated_ms: i64, body: &[u8]) -> String {
    format!("{updated_ms:016}-{:032x}", Labels::fingerprint_encoded(body))
}

fn updated_ms(version: &str) -> i64 {
    version.split_once('-').and_then(|(time, _)| time.parse().ok()).unwrap_or(0)
}

/// Returns versions that are current for no document, starting with the documents that have the most.
fn list_superseded(documents: &BTreeMap<String, Vec<String>>) -> Vec<&str> {
    let current: BTreeSet<&String> = documents.values().filter_map(|versions| versions.last()).collect();
    let mut histories: Vec<&Vec<String>> = documents.values().collect();
    histories.sort_by_key(|versions| std::cmp::Reverse(versions.len()));

    let superseded = histories.into_iter().flatten().filter(|version| !current.contains(version));
    superseded.map(String::as_str).collect()
}

/// A tenant's documents of one kind.
struct DocumentCollection<'a> {
    engine: &'a Engine,
    archive: Tenant,
    context: QueryContext,
    kind: &'a str,
}

impl<'a> DocumentCollection<'a> {
    fn new(engine: &'a Engine, context: &QueryContext, kind: &'a str) -> Result<Self, Error> {
        let archive = context.single_tenant()?.archive(ARCHIVE);
        let archive = archive.map_err(|error| Error::Internal(error.to_string()))?;
        let mut context = context.for_tenant(archive.clone()).with_partial_results(false);
        // Documents have their own limits. A low query limit must not make them unreadable.
        context.limits.max_bytes = 4 * MAX_DOCUMENT_BYTES as u64;
        context.limits.max_series = (4 * MAX_DOCUMENTS * MAX_VERSIONS) as u64;
        context.limits.max_samples = u64::from(u32::MAX);
        Ok(Self { engine, archive, context, kind })
    }

    async fn run_fragment(&self, body: FragmentBody) -> Result<ScatterResult, Error> {
        let target = ScrapeTarget { job: ARCHIVE.to_owned(), instance: self.kind.to_owned() };
        let shards = ShardSelection::Target(target);
        let mut result = fetch(self.engine, &self.context, shards, ReplicaSelection::Few, body).await?;
        self.context.check_missing(std::mem::take(&mut result.missing))?;
        Ok(result)
    }

    /// Returns the stored versions of each document, oldest first.
    async fn list_versions(&self) -> Result<BTreeMap<String, Vec<String>>, Error> {
        let query = LogStreamsQuery {
            matchers: vec![vec![Matcher::equal("instance", self.kind)]],
            start_ns: RECORD_TIME_NS,
            end_ns: RECORD_TIME_NS + 1,
            detail: StreamDetail::Labels,
        };
        let result = self.run_fragment(FragmentBody::LogStreams(query)).await?;
        let mut documents: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for labels in merge_series(result.partials, 0)?.items {
            if let Some((name, version)) = labels.get("name").zip(labels.get("version")) {
                documents.entry(name.to_owned()).or_default().push(version.to_owned());
            }
        }
        documents.values_mut().for_each(|versions| versions.sort_unstable());
        Ok(documents)
    }

    /// Returns a parsed version from the cache or the data node, or `None` if it has been deleted.
    async fn load<T: Any + Send + Sync>(
        &self,
        name: &str,
        version: &str,
        parse: DocumentParser<T>,
    ) -> Result<Option<Arc<T>>, Error> {
        let key = DocumentKey {
            archive: self.archive.clone(),
            kind: self.kind.to_owned(),
            name: name.to_owned(),
            parsed_type: TypeId::of::<T>(),
        };
        let cache = self.engine.document_cache();
        if let Some(cached) = cache.get::<T>(&key, version) {
            return Ok(Some(cached));
        }

        let query = LogLinesQuery {
            query: self.format_selector(name, version),
            start_ns: RECORD_TIME_NS,
            end_ns: RECORD_TIME_NS + 1,
            limit: 1,
            forward: true,
            cursor: None,
            arrived: None,
        };
        let result = self.run_fragment(FragmentBody::LogLines(query)).await?;
        let Some(line) = merge_lines(result.partials, 1, true)?.lines.pop() else { return Ok(None) };

        let name = name.to_owned();
        let updated_ms = updated_ms(version);
        let is_heavy = line.text.len() as u64 > MAX_INLINE_MERGE_BYTES;
        let decode = move || -> Result<(T, u64), Error> {
            let body = BASE64.decode(&line.text);
            let body =
                body.map_err(|error| Error::Internal(format!("corrupt document {name:?}: {error}")))?;
            parse(Document { name, updated_ms, body: body.into() })
        };
        let (parsed, bytes) = tricord_runtime::blocking_when(is_heavy, decode).await?;

        let parsed = Arc::new(parsed);
        cache.insert(key, version.to_owned(), Arc::<T>::clone(&parsed), bytes)?;
        Ok(Some(parsed))
    }

    async fn delete_versions(&self, versions: &[&str]) -> Result<(), Error> {
        let selector = format!("{{instance={:?}, version=~{:?}}}", self.kind, versions.join("|"));
        self.delete(selector).await
    }

    /// Deletes the versions that match a LogQL selector.
    async fn delete(&self, selector: String) -> Result<(), Error> {
        let Expr::Log(log) = tricord_logql::parse(&selector)? else {
            return Err(Error::Internal("expected a log query".to_owned()));
        };
        let deletion = DeletionSpec {
            selectors: vec![log.matchers],
            start_ms: RECORD_TIME_MS,
            end_ms: RECORD_TIME_MS,
            log_query: Some(selector),
            ..DeletionSpec::default()
        };
        let has_documents =
            |shard: ShardId, shards: u32| shard == target_shard(&self.archive, ARCHIVE, self.kind, shards);
        delete_in_shards(self.engine, &self.archive, &deletion, has_documents).await
    }

    /// Returns a LogQL selector. Names are printable ASCII, which Rust and LogQL quote identically.
    fn format_selector(&self, name: &str, versions: &str) -> String {
        format!("{{instance={:?}, name={name:?}, version=~{versions:?}}}", self.kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_sort_by_time_and_depend_on_body() {
        assert!(format_version(999, b"b") < format_version(1000, b"a"));
        assert_ne!(format_version(5, b"a"), format_version(5, b"b"));
        assert_eq!(updated_ms(&format_version(1_800_000_000_000, b"")), 1_800_000_000_000);
    }

    #[test]
    fn a_version_that_is_current_for_any_document_is_kept() {
        let documents = [("a", &["1", "5"][..]), ("b", &["2", "3", "4", "6"]), ("c", &["3"])]
            .map(|(name, versions)| (name.to_owned(), versions.iter().map(ToString::to_string).collect()));
        assert_eq!(list_superseded(&documents.into()), ["2", "4", "1"]);
    }
}

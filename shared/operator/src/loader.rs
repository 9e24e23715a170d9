//! Keeps the parsed form of all objects up to date. An object is parsed again only if its documents change, so
//! the jobs and rule groups of other objects keep their identity.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tricord_discovery::KubernetesObject;
use tricord_model::with_regex_budget;
use tricord_runtime::{Metrics, blocking};

use crate::config::Config;
use crate::error::{self, TranslationError, check_limit, reject};
use crate::kind::ObjectKind;
use crate::monitor;
use crate::references::ReferenceResolver;
use crate::report::{ObjectOutcome, Reporter};
use crate::watches::Watches;

/// The minimum time between two updates.
const UPDATE_INTERVAL: Duration = Duration::from_millis(500);
/// After this number of jobs or rule groups, or this size of their documents, newer objects are rejected.
const MAX_ITEMS: usize = 10_000;
const MAX_DOCUMENT_BYTES: usize = 64 << 20;
/// Maximum number of rule groups of one object, so that it cannot use up [`MAX_ITEMS`].
const MAX_OBJECT_ITEMS: usize = 500;

/// Validates the documents that objects are translated to, and applies the defaults of `prometheus.yml`.
pub trait DocumentParser: Clone + Send + Sync + 'static {
    /// A scrape job or a rule group.
    type Item: Clone + Send + Sync + 'static;
    /// The kinds of objects to load.
    const KINDS: &'static [ObjectKind];

    /// Parses an entry of `scrape_configs` or a rule file. `object_id` has the form `prometheusRule/NAMESPACE/NAME`.
    ///
    /// # Errors
    /// The reason why the object is rejected, without secrets.
    fn parse(&self, object_id: &str, document: &str) -> Result<Vec<Self::Item>, String>;
}

/// The result of loading all objects.
pub struct LoadedObjects<T> {
    /// The jobs or rule groups of the valid objects.
    pub items: Vec<T>,
    /// The rejected objects and the failing watches.
    pub warnings: Vec<String>,
    /// Whether all objects have been listed. Until then, the process must not take work from other processes.
    pub is_complete: bool,
}

/// Calls `apply` now and after each change of the objects or the parser, until the future is dropped.
pub async fn watch_objects<P: DocumentParser>(
    config: Config,
    metrics: Metrics,
    mut parsers: watch::Receiver<P>,
    mut apply: impl FnMut(&P, LoadedObjects<P::Item>),
) {
    let parser = parsers.borrow_and_update().clone();
    let mut loader = ObjectLoader {
        watches: Watches::start(&config, P::KINDS),
        reporter: Reporter::new(P::KINDS, &metrics),
        config,
        parser,
        cache: HashMap::new(),
        hasher: RandomState::new(),
        is_pending: false,
        is_parser_new: false,
        fallbacks: HashMap::new(),
    };

    loop {
        let (returned, loaded) = blocking(move || {
            let loaded = loader.load_all();
            (loader, loaded)
        })
        .await;
        loader = returned;
        loader.watches.update_data_watches();
        apply(&loader.parser, loaded);

        tokio::time::sleep(UPDATE_INTERVAL).await;
        tokio::select! {
            () = loader.watches.changed() => {}
            Ok(()) = parsers.changed() => {
                loader.parser = parsers.borrow_and_update().clone();
                loader.is_parser_new = true;
            }
        }
    }
}

struct ObjectLoader<P: DocumentParser> {
    config: Config,
    watches: Watches,
    reporter: Reporter,
    parser: P,
    /// By object ID.
    cache: HashMap<String, ParsedObject<P::Item>>,
    /// The last valid versions of the rejected objects, by object ID.
    fallbacks: HashMap<String, ParsedObject<P::Item>>,
    hasher: RandomState,
    /// Whether the current update must parse all objects again.
    is_parser_new: bool,
    /// Whether an object of the current update waits for Secrets or ConfigMaps.
    is_pending: bool,
}

#[derive(Clone)]
struct ParsedObject<T> {
    object: Arc<KubernetesObject>,
    /// Whether the documents can change while `object` does not.
    uses_data: bool,
    /// The hash of the documents, or of the reason why there are none.
    document_hash: u64,
    document_bytes: usize,
    ignored_fields: Vec<String>,
    items: Result<Vec<T>, String>,
}

impl<P: DocumentParser> ObjectLoader<P> {
    fn load_all(&mut self) -> LoadedObjects<P::Item> {
        let listing = self.watches.list();
        let mut previous = std::mem::take(&mut self.cache);
        let mut fallbacks = std::mem::take(&mut self.fallbacks);
        self.is_pending = false;

        let mut items = Vec::new();
        let mut document_bytes = 0;
        let mut outcomes = Vec::new();
        for (kind, object) in listing.objects {
            let mut outcome = ObjectOutcome {
                kind,
                object: object.metadata.clone(),
                rejection: None,
                has_fallback: false,
                ignored_fields: Vec::new(),
            };
            if items.len() >= MAX_ITEMS || document_bytes >= MAX_DOCUMENT_BYTES {
                outcome.rejection = Some(format!(
                    "older objects have reached the limit of {MAX_ITEMS} jobs or rule groups, or of \
                     {MAX_DOCUMENT_BYTES} bytes; delete some, or set operator.selector"
                ));
                outcomes.push(outcome);
                continue;
            }

            let id = kind.object_id(&object.metadata);
            let previous = previous.remove(&id);
            let is_replaced =
                |old: &&ParsedObject<_>| old.items.is_ok() && !Arc::ptr_eq(&old.object, &object);
            let last_valid = previous.as_ref().filter(is_replaced).cloned().or(fallbacks.remove(&id));
            let Some(parsed) = self.load(kind, object, previous) else { continue };

            // The last valid version is loaded like any other, so it stops if its Secret is withdrawn.
            let last_valid = last_valid.filter(|_| parsed.items.is_err());
            let fallback =
                last_valid.and_then(|valid| self.load(kind, Arc::clone(&valid.object), Some(valid)));
            let effective = fallback.as_ref().unwrap_or(&parsed);
            if let Ok(loaded) = &effective.items {
                items.extend_from_slice(loaded);
                document_bytes += effective.document_bytes;
                outcome.has_fallback = fallback.is_some();
            }

            outcome.rejection = parsed.items.as_ref().err().cloned();
            outcome.ignored_fields.clone_from(&parsed.ignored_fields);
            self.fallbacks.extend(fallback.map(|fallback| (id.clone(), fallback)));
            outcomes.push(outcome);
            self.cache.insert(id, parsed);
        }

        self.is_parser_new = false;
        let warnings = self.reporter.report(&outcomes, &self.watches.errors());
        LoadedObjects { items, warnings, is_complete: listing.is_complete && !self.is_pending }
    }

    /// Returns the parsed object. While it waits for Secrets or ConfigMaps, its previous version stays in effect.
    fn load(
        &mut self,
        kind: ObjectKind,
        object: Arc<KubernetesObject>,
        previous: Option<ParsedObject<P::Item>>,
    ) -> Option<ParsedObject<P::Item>> {
        let previous = previous.filter(|_| !self.is_parser_new);
        if previous.as_ref().is_some_and(|parsed| Arc::ptr_eq(&parsed.object, &object) && !parsed.uses_data) {
            return previous;
        }

        let mut resolver =
            ReferenceResolver::new(&self.config, &object.metadata.namespace, &mut self.watches);
        let translated = translate(kind, &object, &mut resolver);
        let uses_data = resolver.has_used_data;
        let ignored_fields = Vec::from_iter(resolver.ignored_fields);
        let documents = match translated {
            Ok(documents) => Ok(documents),
            Err(TranslationError::Invalid(reason)) => Err(reason),
            Err(TranslationError::Pending) => {
                self.is_pending = true;
                return previous;
            }
        };

        let document_hash = self.hasher.hash_one(&documents);
        let document_bytes = documents.iter().flatten().map(String::len).sum();
        let items = match previous.filter(|parsed| parsed.document_hash == document_hash) {
            Some(unchanged) => unchanged.items,
            None => documents.and_then(|documents| {
                let parse = || self.parse(kind, &kind.object_id(&object.metadata), &documents);
                with_regex_budget(parse).map_err(|error| error.to_string())?
            }),
        };
        Some(ParsedObject { object, uses_data, document_hash, document_bytes, ignored_fields, items })
    }

    fn parse(&self, kind: ObjectKind, id: &str, documents: &[String]) -> Result<Vec<P::Item>, String> {
        let mut items = Vec::new();
        for (index, document) in documents.iter().enumerate() {
            match self.parser.parse(id, document) {
                Ok(parsed) => items.extend(parsed),
                Err(reason) if kind == ObjectKind::PrometheusRule => return Err(reason),
                Err(reason) => return Err(format!("endpoint {index}: {reason}")),
            }
        }

        if items.len() > MAX_OBJECT_ITEMS {
            return Err(format!("{} rule groups exceed the limit of {MAX_OBJECT_ITEMS}", items.len()));
        }
        Ok(items)
    }
}

fn translate(
    kind: ObjectKind,
    object: &KubernetesObject,
    resolver: &mut ReferenceResolver<'_>,
) -> error::Result<Vec<String>> {
    if object.spec.is_empty() {
        return reject("spec is missing");
    }
    check_limit(object.spec.len(), kind.max_spec_bytes(), "bytes of spec")?;

    match kind {
        ObjectKind::PrometheusRule => {
            Ok(vec![format!(r#"{{"kind": "{}", "spec": {}}}"#, kind.as_str(), object.spec)])
        }
        _ => monitor::translate(kind, object, resolver),
    }
}

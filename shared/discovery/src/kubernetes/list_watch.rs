//! The list-and-watch protocol: lists a collection page by page, then follows its changes.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{ACCEPT, HeaderMap, HeaderValue};
use reqwest::{Response, StatusCode, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout};
use tricord_http_client::{HttpClient, error_message, read_body};
use tricord_runtime::{Backoff, blocking};

use super::config::ObjectSelector;
use super::connection::ConnectionConfig;
use super::store::{ObjectMap, ObjectStore, StoredObject};

const PAGE_SIZE: &str = "500";
const MAX_PAGE_BYTES: usize = 128 << 20;
/// By default, etcd limits an encoded object to 1.5 MiB. Its JSON form is larger.
const MAX_EVENT_BYTES: usize = 16 << 20;
const MAX_OBJECTS: usize = 1_000_000;
const MAX_STATUS_BYTES: usize = 64 << 10;
const MAX_MESSAGE_CHARS: usize = 500;
/// Timeout for the headers of a response, and for the body of a list page.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const LIST_TIMEOUT: Duration = Duration::from_secs(600);
/// The API server ends each watch after this time, so a connection that is silent for longer is dead.
const WATCH_DURATION: Duration = Duration::from_secs(120);
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_secs(135);
/// A watch that ends sooner is followed by a backoff, so that a broken server or proxy causes no busy loop.
const MIN_HEALTHY_WATCH_DURATION: Duration = Duration::from_secs(10);
const MIN_BACKOFF: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The objects that one task mirrors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Collection {
    pub(super) connection: ConnectionConfig,
    /// The path below the API server's URL, such as `api/v1/pods`.
    pub(super) path: String,
    pub(super) selector: ObjectSelector,
}

enum WatchError {
    /// The API server no longer has the changes after the last resource version. This is routine.
    Expired,
    /// The request failed. The watch can resume at the last resource version.
    Request(String),
    /// The API server does not know the collection.
    NotFound(String),
    /// The response is unusable. Resuming would fail at the same event, so the collection is listed again.
    Response(String),
}

#[derive(Deserialize)]
struct ListPage<T> {
    metadata: VersionMetadata,
    items: Option<Vec<T>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct VersionMetadata {
    resource_version: String,
    r#continue: String,
}

#[derive(Deserialize)]
struct WatchEvent<T> {
    r#type: String,
    object: T,
}

/// The fields that can be read from any object, including a bookmark and the `Status` of an error.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectHeader {
    metadata: VersionMetadata,
    code: u16,
    message: String,
}

/// Keeps `store` up to date until the future is dropped.
pub(super) async fn run<T: StoredObject>(collection: Collection, store: Arc<ObjectStore<T>>) {
    let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
    let mut version = None;
    loop {
        let error = match follow(&collection, &store, &mut version, &mut backoff).await {
            Ok(()) => None,
            Err(WatchError::Expired) => {
                // A list has no version yet. If it expires between two pages, report that.
                version.take().is_none().then(|| "the list expired before it was complete".to_owned())
            }
            Err(WatchError::Request(error)) => Some(error),
            Err(WatchError::NotFound(error)) if T::IS_OPTIONAL && store.snapshot().is_none() => {
                store.replace(ObjectMap::new());
                Some(error)
            }
            Err(WatchError::Response(error) | WatchError::NotFound(error)) => {
                version = None;
                Some(error)
            }
        };
        if let Some(error) = error {
            store.set_error(Some(format!("cannot read /{}: {error}", collection.path)));
        }
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Lists the collection unless `version` is set, then watches it until a watch fails or ends early. Each
/// call rereads the kubeconfig and opens a new connection.
async fn follow<T: StoredObject>(
    collection: &Collection,
    store: &ObjectStore<T>,
    version: &mut Option<String>,
    backoff: &mut Backoff,
) -> Result<(), WatchError> {
    let client = CollectionClient::new(collection).await?;
    let current = match version.take() {
        Some(current) => current,
        None => timeout(LIST_TIMEOUT, client.list(store)).await.map_err(|_| timed_out(LIST_TIMEOUT))??,
    };
    let version = version.insert(current);
    loop {
        let started = Instant::now();
        let result = client.watch(store, version).await;
        if started.elapsed() < MIN_HEALTHY_WATCH_DURATION {
            return result;
        }
        backoff.reset();
        result?;
    }
}

struct CollectionClient {
    http: HttpClient,
    /// The URL of the collection, including its selectors.
    url: Url,
}

impl CollectionClient {
    async fn new(collection: &Collection) -> Result<Self, WatchError> {
        let connection = collection.connection.clone();
        let server = blocking(move || connection.resolve()).await.map_err(WatchError::Request)?;
        let mut url = server.url;
        let path = format!("{}/{}", url.path().trim_end_matches('/'), collection.path);
        url.set_path(&path);
        let ObjectSelector { label, field } = &collection.selector;
        for (name, value) in [("labelSelector", label), ("fieldSelector", field)] {
            if !value.is_empty() {
                url.query_pairs_mut().append_pair(name, value);
            }
        }
        Ok(Self { http: HttpClient::new(server.http), url })
    }

    async fn get(&self, parameters: &[(&str, &str)]) -> Result<Response, WatchError> {
        let mut url = self.url.clone();
        url.query_pairs_mut().extend_pairs(parameters.iter().filter(|(_, value)| !value.is_empty()));
        let mut headers = HeaderMap::new();
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        let response = timeout(REQUEST_TIMEOUT, self.http.get(&url, headers)).await;
        let response = response
            .map_err(|_| timed_out(REQUEST_TIMEOUT))?
            .map_err(|error| WatchError::Request(error.0))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        if status == StatusCode::GONE {
            return Err(WatchError::Expired);
        }
        let body = read_in_time(response, MAX_STATUS_BYTES).await.unwrap_or_default();
        let header: ObjectHeader = serde_json::from_slice(&body).unwrap_or_default();
        let error = describe_status(status.as_u16(), &header.message);
        Err(if status == StatusCode::NOT_FOUND {
            WatchError::NotFound(error)
        } else {
            WatchError::Request(error)
        })
    }

    /// Replaces the objects in `store` after the last page, and returns their resource version.
    async fn list<T: StoredObject>(&self, store: &ObjectStore<T>) -> Result<String, WatchError> {
        let known = store.snapshot().unwrap_or_default();
        let mut objects = ObjectMap::<T>::new();
        let mut token = String::new();
        loop {
            let response = self.get(&[("limit", PAGE_SIZE), ("continue", token.as_str())]).await?;
            let body = read_in_time(response, MAX_PAGE_BYTES).await?;
            let page = blocking(move || parse::<ListPage<T>>(&body)).await?;
            for object in page.items.unwrap_or_default() {
                let key = object.key();
                let unchanged = known.get(&key).filter(|known| ***known == object).cloned();
                objects.insert(key, unchanged.unwrap_or_else(|| Arc::new(object)));
            }
            check_object_count(objects.len())?;
            token = page.metadata.r#continue;
            if token.is_empty() {
                store.replace(objects);
                return Ok(page.metadata.resource_version);
            }
        }
    }

    /// Applies the changes after `version` and advances it, until the API server ends the watch.
    async fn watch<T: StoredObject>(
        &self,
        store: &ObjectStore<T>,
        version: &mut String,
    ) -> Result<(), WatchError> {
        let seconds = WATCH_DURATION.as_secs().to_string();
        let parameters = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", seconds.as_str()),
            ("resourceVersion", version.as_str()),
        ];
        let mut response = self.get(&parameters).await?;
        store.set_error(None);
        let mut line = Vec::new();
        loop {
            let chunk = timeout(WATCH_IDLE_TIMEOUT, response.chunk()).await;
            let chunk = chunk.map_err(|_| timed_out(WATCH_IDLE_TIMEOUT))?;
            let Some(chunk) = chunk.map_err(|error| WatchError::Request(error_message(error)))? else {
                return Ok(());
            };
            for part in chunk.split_inclusive(|byte| *byte == b'\n') {
                if line.len() + part.len() > MAX_EVENT_BYTES {
                    return Err(WatchError::Response(format!("an event exceeds {MAX_EVENT_BYTES} bytes")));
                }
                line.extend_from_slice(part);
                if part.ends_with(b"\n") {
                    *version = apply_event(&line, store)?;
                    line.clear();
                }
            }
        }
    }
}

/// Applies one watch event, and returns its resource version.
fn apply_event<T: StoredObject>(line: &[u8], store: &ObjectStore<T>) -> Result<String, WatchError> {
    // Bookmarks and errors are not valid objects of the watched kind, so the type is parsed first.
    let event = parse::<WatchEvent<ObjectHeader>>(line)?;
    match event.r#type.as_str() {
        "ADDED" | "MODIFIED" => check_object_count(store.insert(parse::<WatchEvent<T>>(line)?.object))?,
        "DELETED" => store.remove(&parse::<WatchEvent<T>>(line)?.object),
        "BOOKMARK" => {}
        _ if event.object.code == StatusCode::GONE.as_u16() => return Err(WatchError::Expired),
        _ => return Err(WatchError::Response(describe_status(event.object.code, &event.object.message))),
    }
    Ok(event.object.metadata.resource_version)
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, WatchError> {
    serde_json::from_slice(json).map_err(|error| WatchError::Response(format!("invalid response: {error}")))
}

async fn read_in_time(response: Response, max_bytes: usize) -> Result<Vec<u8>, WatchError> {
    let body = timeout(REQUEST_TIMEOUT, read_body(response, max_bytes)).await;
    body.map_err(|_| timed_out(REQUEST_TIMEOUT))?.map_err(|error| WatchError::Request(error.0))
}

fn check_object_count(count: usize) -> Result<(), WatchError> {
    if count > MAX_OBJECTS {
        return Err(WatchError::Response(format!(
            "more than {MAX_OBJECTS} objects; set namespaces or selectors"
        )));
    }
    Ok(())
}

fn timed_out(limit: Duration) -> WatchError {
    WatchError::Request(format!("timeout after {}s", limit.as_secs()))
}

fn describe_status(code: u16, message: &str) -> String {
    let message: String = message.chars().take(MAX_MESSAGE_CHARS).collect();
    let separator = if message.is_empty() { "" } else { ": " };
    format!("the API server responded with status {code}{separator}{message}")
}

//! A directory or a prefix in object storage. Every write is atomic and durable.

use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path as Key;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use reqwest::Url;

use crate::retry::RequestRetrier;

/// Bytes per read from a file, and per message to a data node.
pub const CHUNK_BYTES: usize = 1 << 20;
/// Only the owner may read the files, because they contain the data of all tenants.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
/// URL schemes of the supported object stores.
const URL_SCHEMES: [&str; 3] = ["s3", "gs", "az"];
/// Prefixes of the providers' standard environment variables for credentials, endpoints and other options.
const ENV_PREFIXES: [&str; 3] = ["AWS_", "GOOGLE_", "AZURE_"];
/// Timeout of one object storage request.
const REQUEST_TIMEOUT: &str = "300s";
const DEFAULT_OPTIONS: [(&str, &str); 2] = [
    // Files are deleted one at a time, and some S3-compatible stores do not support `DeleteObjects`.
    ("aws_disable_bulk_delete", "true"),
    // A bucket with Object Lock rejects uploads without a checksum.
    ("aws_checksum_algorithm", "sha256"),
];

/// A directory, or a prefix in object storage.
#[derive(Clone, Debug)]
pub struct StorageLocation {
    display_name: String,
    backend: StorageBackend,
}

#[derive(Clone, Debug)]
enum StorageBackend {
    Dir(PathBuf),
    ObjectStorage { store: Arc<dyn ObjectStore>, prefix: Key, retrier: Arc<RequestRetrier> },
}

/// The metadata of a stored file.
#[derive(Clone, Debug)]
pub struct ObjectInfo {
    /// The name without its directory.
    pub name: String,
    /// The size.
    pub bytes: u64,
    /// The modification time since the Unix epoch, by the clock of the storage system.
    pub modified: Duration,
}

/// The content of a file as a stream.
pub type ByteStream = BoxStream<'static, Result<Bytes>>;

/// Returns whether an argument is a URL instead of a directory.
pub fn is_url(argument: &Path) -> bool {
    argument.to_str().is_some_and(|text| text.contains("://"))
}

impl StorageLocation {
    /// Parses a directory or a URL, without accessing it. `variables` are the environment variables that
    /// configure object storage.
    ///
    /// # Errors
    /// If the URL is invalid, contains credentials or has an unsupported scheme, or if the variables are
    /// invalid.
    pub fn open(
        path_or_url: &Path,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self> {
        let Some(text) = path_or_url.to_str().filter(|_| is_url(path_or_url)) else {
            return Ok(Self {
                display_name: path_or_url.display().to_string(),
                backend: StorageBackend::Dir(path_or_url.to_owned()),
            });
        };
        // Keep credentials out of the error. This splits the raw text, because a slash in a secret breaks URL
        // parsing.
        let redacted =
            text.split_once("://").map_or(text, |(_, rest)| rest.rsplit('@').next().unwrap_or(rest));
        let url: Url = text.parse().with_context(|| format!("…{redacted} is not a valid URL"))?;
        ensure!(
            url.username().is_empty()
                && url.password().is_none()
                && url.port().is_none()
                && url.query().is_none(),
            "the URL must not contain credentials, a port or a query; pass credentials in environment \
             variables such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        );
        ensure!(url.fragment().is_none(), "the URL must not contain a #; write it as %23");
        let display_name = text.trim_end_matches('/').to_owned();
        if url.scheme() == "file" {
            let Ok(dir) = url.to_file_path() else {
                bail!("{text} is not a valid directory URL; use file:///DIR")
            };
            return Ok(Self { display_name: dir.display().to_string(), backend: StorageBackend::Dir(dir) });
        }
        ensure!(
            URL_SCHEMES.contains(&url.scheme()),
            "{text} has an unsupported URL scheme; specify a directory, or a URL that starts with \
             s3://, gs://, az:// or file://"
        );
        let opened = object_store::parse_url_opts(&url, storage_options(variables.into_iter()));
        let (store, prefix) = opened.with_context(|| format!("cannot use {display_name}"))?;
        Ok(Self {
            display_name,
            backend: StorageBackend::ObjectStorage { store: store.into(), prefix, retrier: Arc::default() },
        })
    }

    /// Returns the parent location and the name of this location in it, or `None` for a root.
    pub fn parent(&self) -> Option<(Self, String)> {
        match &self.backend {
            StorageBackend::Dir(dir) => {
                // Canonicalize the path so that `.` also has a parent and a name.
                let dir = std::fs::canonicalize(dir).ok()?;
                let (parent, name) = (dir.parent()?, dir.file_name()?.to_str()?.to_owned());
                let display_name = parent.display().to_string();
                Some((Self { display_name, backend: StorageBackend::Dir(parent.to_owned()) }, name))
            }
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let (display_name, name) = self.display_name.rsplit_once('/')?;
                let backend = StorageBackend::ObjectStorage {
                    store: store.clone(),
                    prefix: prefix.parent()?,
                    retrier: retrier.clone(),
                };
                Some((Self { display_name: display_name.to_owned(), backend }, name.to_owned()))
            }
        }
    }

    /// Returns the location of a subdirectory.
    #[must_use]
    pub fn child(&self, name: &str) -> Self {
        let backend = match &self.backend {
            StorageBackend::Dir(dir) => StorageBackend::Dir(dir.join(name)),
            StorageBackend::ObjectStorage { store, prefix, retrier } => StorageBackend::ObjectStorage {
                store: store.clone(),
                prefix: object_key(prefix, name),
                retrier: retrier.clone(),
            },
        };
        Self { display_name: self.display_file(name), backend }
    }

    /// Returns the path or URL for messages.
    pub fn display_name(&self) -> &str {
        &self.display_name
    }

    /// Returns the path or URL of a file for messages.
    pub fn display_file(&self, name: &str) -> String {
        format!("{}/{name}", self.display_name)
    }

    /// Lists the names of the top-level files and directories. The list is empty if the location does not
    /// exist.
    #[tricord_runtime::boxed_future]
    pub async fn list_names(&self) -> Result<Vec<String>> {
        let listed = match &self.backend {
            StorageBackend::Dir(dir) => {
                let dir = dir.clone();
                run_blocking(move || list_dir_names(&dir)).await
            }
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let listed =
                    retrier.run(&self.display_name, 0, || store.list_with_delimiter(Some(prefix))).await;
                listed.map_err(anyhow::Error::new).map(|listed| {
                    let objects = listed.objects.iter().filter(|object| !is_directory_marker(object, prefix));
                    let objects = objects.map(|object| &object.location);
                    let names = listed.common_prefixes.iter().chain(objects).filter_map(Key::filename);
                    names.map(str::to_owned).collect()
                })
            }
        };
        listed.with_context(|| format!("cannot list {}", self.display_name))
    }

    /// Lists the files in a subdirectory of the location, or in the location itself if `directory` is empty.
    #[tricord_runtime::boxed_future]
    pub async fn list_files(&self, directory: &str) -> Result<Vec<ObjectInfo>> {
        let listed = match &self.backend {
            StorageBackend::Dir(dir) => {
                let dir = dir.join(directory);
                run_blocking(move || list_dir_files(&dir)).await
            }
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let prefix =
                    if directory.is_empty() { prefix.clone() } else { prefix.clone().join(directory) };
                let display_name = self.display_file(directory);
                let list = || store.list(Some(&prefix)).try_collect::<Vec<ObjectMeta>>();
                let listed = retrier.run(&display_name, 0, list).await;
                let to_info = |object: ObjectMeta| ObjectInfo {
                    name: object.location.filename().unwrap_or_default().to_owned(),
                    bytes: object.size,
                    modified: Duration::from_millis(
                        u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0),
                    ),
                };
                listed.map_err(anyhow::Error::new).map(|objects| {
                    objects
                        .into_iter()
                        .filter(|object| !is_directory_marker(object, &prefix))
                        .map(to_info)
                        .collect()
                })
            }
        };
        listed.with_context(|| format!("cannot list {}", self.display_file(directory)))
    }

    /// Opens a file for streaming. Returns `None` if it does not exist.
    #[tricord_runtime::boxed_future]
    pub async fn read(&self, name: &str) -> Result<Option<ByteStream>> {
        let display_name = self.display_file(name);
        match &self.backend {
            StorageBackend::Dir(dir) => match tokio::fs::File::open(dir.join(name)).await {
                Ok(file) => Ok(Some(stream_file(file.into_std().await, display_name))),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error).with_context(|| format!("cannot read {display_name}")),
            },
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let key = object_key(prefix, name);
                let found = retrier.run(&display_name, 0, || store.get(&key)).await;
                let found =
                    none_if_not_found(found).with_context(|| format!("cannot read {display_name}"))?;
                let Some(found) = found else { return Ok(None) };
                let add_context =
                    move |error| anyhow::Error::new(error).context(format!("cannot read {display_name}"));
                Ok(Some(found.into_stream().map_err(add_context).boxed()))
            }
        }
    }

    /// Reads an entire file, and fails if it is larger than `max_bytes`. Returns `None` if it does not exist.
    #[tricord_runtime::boxed_future]
    pub async fn read_all(&self, name: &str, max_bytes: u64) -> Result<Option<Vec<u8>>> {
        let display_name = self.display_file(name);
        let buffer = match &self.backend {
            StorageBackend::Dir(_) => match self.read(name).await? {
                Some(content) => Some(collect(content, max_bytes).await?),
                None => None,
            },
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let key = object_key(prefix, name);
                let found = retrier.run(&display_name, max_bytes, || download(store, &key, max_bytes)).await;
                none_if_not_found(found).with_context(|| format!("cannot read {display_name}"))?
            }
        };
        ensure!(
            buffer.as_ref().is_none_or(|buffer| buffer.len() as u64 <= max_bytes),
            "{display_name} is corrupt: it is larger than expected"
        );
        Ok(buffer)
    }

    /// Reads a byte range of a file. The result is shorter if the file ends earlier, and `None` if the file does
    /// not exist. Unlike other requests, this one is not repeated after the client's own retries, because a
    /// query is waiting for it.
    #[tricord_runtime::boxed_future]
    pub async fn read_range(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        let result = match &self.backend {
            StorageBackend::Dir(dir) => {
                let path = dir.join(name);
                run_blocking(move || read_file_range(&path, range)).await
            }
            StorageBackend::ObjectStorage { store, prefix, .. } => {
                match none_if_not_found(store.get_range(&object_key(prefix, name), range).await) {
                    // The client exposes the status of a range beyond the end only in its error message.
                    Err(error) if error.to_string().contains("status code: 416") => Ok(Some(Bytes::new())),
                    result => result.map_err(anyhow::Error::new),
                }
            }
        };
        result.with_context(|| format!("cannot read {}", self.display_file(name)))
    }

    /// Creates or replaces a file atomically. The file is durable when this returns. The caller must ensure
    /// that `name` is relative and has no `..` component.
    ///
    /// # Errors
    /// If the directory or the object storage cannot be written.
    #[tricord_runtime::boxed_future]
    pub async fn write(&self, name: &str, data: Bytes) -> Result<()> {
        let result = match &self.backend {
            StorageBackend::Dir(dir) => {
                let (dir, name) = (dir.clone(), name.to_owned());
                run_blocking(move || write_atomically(&dir, &name, &data)).await
            }
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let (key, display_name) = (object_key(prefix, name), self.display_file(name));
                let result = retrier
                    .run(&display_name, data.len() as u64, || store.put(&key, data.clone().into()))
                    .await;
                result.map(|_| ()).map_err(anyhow::Error::new)
            }
        };
        result.with_context(|| format!("cannot write {}", self.display_file(name)))
    }

    /// Deletes a file, and its directory if that becomes empty. A missing file is not an error.
    #[tricord_runtime::boxed_future]
    pub async fn remove(&self, name: &str) -> Result<()> {
        let removed = match &self.backend {
            StorageBackend::Dir(dir) => {
                let path = dir.join(name);
                run_blocking(move || remove_file(&path)).await
            }
            StorageBackend::ObjectStorage { store, prefix, retrier } => {
                let (key, display_name) = (object_key(prefix, name), self.display_file(name));
                let deleted = retrier.run(&display_name, 0, || store.delete(&key)).await;
                none_if_not_found(deleted).map(|_| ()).map_err(anyhow::Error::new)
            }
        };
        removed.with_context(|| format!("cannot remove {}", self.display_file(name)))
    }
}

/// Converts environment variables to options for the object storage client.
fn storage_options(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, String)> {
    let mut options: Vec<(String, String)> = variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| ENV_PREFIXES.iter().any(|start| name.starts_with(start)))
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .collect();
    // An explicit `http://` endpoint implies that the user accepts unencrypted connections.
    let is_http_endpoint =
        |(name, value): &(String, String)| name.contains("endpoint") && value.starts_with("http://");
    if options.iter().any(is_http_endpoint) {
        options.push(("allow_http".to_owned(), "true".to_owned()));
    }
    options.push(("timeout".to_owned(), REQUEST_TIMEOUT.to_owned()));

    for (name, value) in DEFAULT_OPTIONS {
        if options.iter().all(|(other, _)| other != name) {
            options.push((name.to_owned(), value.to_owned()));
        }
    }
    // Some S3-compatible stores reject checksums, and the client has no value that disables them.
    options.retain(|(name, value)| name != "aws_checksum_algorithm" || value != "none");
    options
}

fn object_key(prefix: &Key, name: &str) -> Key {
    name.split('/').fold(prefix.clone(), |key, part| key.join(part))
}

/// Whether `object` is the empty object `prefix/`, which storage consoles create to represent a directory.
/// The client removes the trailing slash from its key.
fn is_directory_marker(object: &ObjectMeta, prefix: &Key) -> bool {
    object.location == *prefix
}

/// Returns whether object storage has rejected a request with status 403. Depending on the permissions, S3
/// also responds with this status if an object is missing or archived.
#[must_use]
pub fn is_access_denied(error: &anyhow::Error) -> bool {
    matches!(error.downcast_ref::<object_store::Error>(), Some(object_store::Error::PermissionDenied { .. }))
}

/// Converts the error for a missing object to `None`.
fn none_if_not_found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Reads an object. Stops early once more than `max_bytes` have been read.
async fn download(store: &Arc<dyn ObjectStore>, key: &Key, max_bytes: u64) -> object_store::Result<Vec<u8>> {
    let content = store.get(key).await?.into_stream();
    collect(content, max_bytes).await
}

/// Concatenates a stream. Stops early once more than `max_bytes` have been read.
async fn collect<E>(mut content: BoxStream<'static, Result<Bytes, E>>, max_bytes: u64) -> Result<Vec<u8>, E> {
    let mut buffer = Vec::new();
    while buffer.len() as u64 <= max_bytes {
        let Some(data) = content.try_next().await? else { break };
        buffer.extend_from_slice(&data);
    }
    Ok(buffer)
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await??)
}

/// Streams a file in chunks of [`CHUNK_BYTES`].
fn stream_file(file: File, display_name: String) -> ByteStream {
    let next = move |mut file: File| {
        let display_name = display_name.clone();
        async move {
            let read = run_blocking(move || {
                let mut data = Vec::with_capacity(CHUNK_BYTES);
                (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
                Ok((data, file))
            });
            let (data, file) = read.await.with_context(|| format!("cannot read {display_name}"))?;
            Ok((!data.is_empty()).then(|| (Bytes::from(data), file)))
        }
    };
    futures::stream::try_unfold(file, next).boxed()
}

fn read_file_range(path: &Path, range: Range<u64>) -> std::io::Result<Option<Bytes>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    file.seek(SeekFrom::Start(range.start))?;
    let mut data = Vec::with_capacity((range.end - range.start) as usize);
    file.take(range.end - range.start).read_to_end(&mut data)?;
    Ok(Some(data.into()))
}

fn list_dir_names(dir: &Path) -> std::io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn list_dir_files(dir: &Path) -> std::io::Result<Vec<ObjectInfo>> {
    let mut files = Vec::new();
    for name in list_dir_names(dir)? {
        // Another process may have deleted the file since it was listed.
        let Ok(metadata) = dir.join(&name).metadata() else { continue };
        if metadata.is_file() {
            let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            files.push(ObjectInfo { name, bytes: metadata.len(), modified });
        }
    }
    Ok(files)
}

/// Writes a temporary file, syncs it, renames it and syncs the directory.
fn write_atomically(dir: &Path, name: &str, data: &[u8]) -> std::io::Result<()> {
    let path = dir.join(name);
    let directory = path.parent().unwrap_or(dir);
    create_dir_durably(directory)?;
    // The suffix is random because another process may write the same file.
    let mut temp_path = path.clone().into_os_string();
    temp_path.push(format!(".{:08x}.new", rand::random::<u32>()));
    let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&temp_path)?;
    file.write_all(data)?;
    file.sync_all()?;
    std::fs::rename(&temp_path, &path)?;
    File::open(directory)?.sync_all()
}

/// Durably creates a directory and its missing parents.
fn create_dir_durably(dir: &Path) -> std::io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    create_dir_durably(parent)?;
    match DirBuilder::new().mode(DIR_MODE).create(dir) {
        // Another process created the directory first.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result.and_then(|()| File::open(parent)?.sync_all()),
    }
}

fn remove_file(path: &Path) -> std::io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        removed => removed?,
    }
    // This fails harmlessly if the directory is not empty.
    let _ = path.parent().map(std::fs::remove_dir);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[tokio::test]
    async fn directory_backend_stores_owner_only_files() {
        let dir = tempfile::tempdir().unwrap();
        let location = StorageLocation::open(&dir.path().join("a/b"), []).unwrap();
        assert!(location.list_names().await.unwrap().is_empty());
        location.write("one/file", Bytes::from_static(b"old")).await.unwrap();
        location.write("one/file", Bytes::from_static(b"new one")).await.unwrap();
        assert_eq!(location.list_names().await.unwrap(), ["one"]);
        let files = location.list_files("one").await.unwrap();
        assert_eq!(
            files.iter().map(|file| (file.name.as_str(), file.bytes)).collect::<Vec<_>>(),
            [("file", 7)]
        );
        for (path, mode) in [("a/b", DIR_MODE), ("a/b/one", DIR_MODE), ("a/b/one/file", FILE_MODE)] {
            let metadata = dir.path().join(path).metadata().unwrap();
            assert_eq!(metadata.permissions().mode() & 0o777, mode, "{path}");
        }
        assert_eq!(location.read_all("one/file", 7).await.unwrap().unwrap(), b"new one");
        assert_eq!(location.child("one").read_range("file", 4..99).await.unwrap().unwrap(), "one");
        assert!(location.read_range("one/other", 0..1).await.unwrap().is_none());
        assert!(location.read_all("one/file", 6).await.is_err());
        assert!(location.read_all("one/other", 7).await.unwrap().is_none());
        location.remove("one/file").await.unwrap();
        location.remove("one/file").await.unwrap();
        assert!(location.list_names().await.unwrap().is_empty(), "the empty directory was not deleted");
    }

    #[test]
    fn rejects_urls_with_credentials_or_unknown_scheme() {
        let error_for = |url: &str| format!("{:#}", StorageLocation::open(Path::new(url), []).unwrap_err());
        assert!(error_for("s3://key:secret@bucket/x").contains("must not contain credentials"));
        for url in [
            "s3://key:secret@bucket/x",
            "s3://key:sec/ret@bucket/x",
            "s3://key:12/ret@bucket/x",
            "s3://key@bucket",
        ] {
            assert!(
                !error_for(url).contains("key") && !error_for(url).contains("ret@"),
                "{}",
                error_for(url)
            );
        }
        assert!(error_for("ftp://host/x").contains("unsupported URL scheme"));
        for url in ["file:///backup/set#weekly", "s3://bucket/set#"] {
            assert!(error_for(url).contains("%23"), "{url}");
        }
        assert_eq!(
            StorageLocation::open(Path::new("file:///srv/backup"), []).unwrap().display_name(),
            "/srv/backup"
        );
    }

    #[test]
    fn filters_environment_and_allows_explicit_http_endpoint() {
        let options_for = |pairs: &[(&str, &str)]| {
            storage_options(pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())))
        };
        let options = options_for(&[("AWS_ENDPOINT", "http://127.0.0.1:9000"), ("TOKEN", "x")]);
        assert!(options.contains(&("aws_checksum_algorithm".to_owned(), "sha256".to_owned())));
        assert!(
            options_for(&[("AWS_CHECKSUM_ALGORITHM", "none")])
                .iter()
                .all(|(name, _)| !name.contains("checksum"))
        );
        assert!(options.contains(&("aws_endpoint".to_owned(), "http://127.0.0.1:9000".to_owned())));
        assert!(
            options.iter().any(|(name, _)| name == "allow_http")
                && !options.iter().any(|(name, _)| name == "token")
        );
        assert!(
            !options_for(&[("AWS_ENDPOINT", "https://minio")]).iter().any(|(name, _)| name == "allow_http")
        );
    }
}

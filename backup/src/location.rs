//! File access for backups, in a directory or under a prefix in object storage. Every write is atomic and
//! durable.

use std::ffi::OsString;
use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Read, Write};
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

use crate::retry::Retrier;

/// Bytes per read from a file, and per message to a data node.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// Only the owner may read a backup, because it contains the data of all tenants.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o700;
/// URL schemes of the supported object stores.
const SCHEMES: [&str; 3] = ["s3", "gs", "az"];
/// Prefixes of the providers' standard environment variables for credentials, endpoints and other options.
const VARIABLES: [&str; 3] = ["AWS_", "GOOGLE_", "AZURE_"];
/// Timeout of one object storage request.
const REQUEST_TIMEOUT: &str = "300s";

/// A directory, or a prefix in object storage, that holds backups.
#[derive(Clone, Debug)]
pub struct BackupLocation {
    shown: String,
    backend: Backend,
}

#[derive(Clone, Debug)]
enum Backend {
    Dir(PathBuf),
    Storage { store: Arc<dyn ObjectStore>, prefix: Key, retrier: Arc<Retrier> },
}

/// The metadata of a stored file.
#[derive(Clone, Debug)]
pub(crate) struct ObjectInfo {
    pub(crate) name: String,
    pub(crate) bytes: u64,
    /// The modification time since the Unix epoch, by the clock of the storage system.
    pub(crate) written: Duration,
}

/// The content of a file as a stream.
pub(crate) type Content = BoxStream<'static, Result<Bytes>>;

/// Returns whether an argument is a URL instead of a directory.
pub(crate) fn is_url(text: &Path) -> bool {
    text.to_str().is_some_and(|text| text.contains("://"))
}

impl BackupLocation {
    /// Parses a directory or a URL, without accessing it. `variables` are the environment variables that
    /// configure object storage.
    ///
    /// # Errors
    /// If the URL is invalid, contains credentials or has an unsupported scheme, or if the variables are
    /// invalid.
    pub fn open(named: &Path, variables: impl IntoIterator<Item = (OsString, OsString)>) -> Result<Self> {
        let Some(text) = named.to_str().filter(|_| is_url(named)) else {
            return Ok(Self { shown: named.display().to_string(), backend: Backend::Dir(named.to_owned()) });
        };
        // Keep credentials out of the error. This splits the raw text, because a slash in a secret breaks URL
        // parsing.
        let hidden = text.split_once("://").map_or(text, |(_, rest)| rest.rsplit('@').next().unwrap_or(rest));
        let url: Url = text.parse().with_context(|| format!("…{hidden} is no URL"))?;
        ensure!(
            url.username().is_empty()
                && url.password().is_none()
                && url.port().is_none()
                && url.query().is_none(),
            "credentials do not belong into a URL, where others see them: give them as variables, such as \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
        );
        let shown = text.trim_end_matches('/').to_owned();
        if url.scheme() == "file" {
            let Ok(dir) = url.to_file_path() else { bail!("{text} names no directory: write file:///DIR") };
            return Ok(Self { shown: dir.display().to_string(), backend: Backend::Dir(dir) });
        }
        ensure!(
            SCHEMES.contains(&url.scheme()),
            "{text} is of no storage that is known: give a directory, or a URL that begins with s3://, gs://, az:// or \
             file://"
        );
        let opened = object_store::parse_url_opts(&url, storage_options(variables.into_iter()));
        let (store, prefix) = opened.with_context(|| format!("cannot use {shown}"))?;
        Ok(Self { shown, backend: Backend::Storage { store: store.into(), prefix, retrier: Arc::default() } })
    }

    /// Returns the parent location and the name of this location in it, or `None` for a root.
    pub(crate) fn parent(&self) -> Option<(Self, String)> {
        match &self.backend {
            Backend::Dir(dir) => {
                // Canonicalize the path so that `.` also has a parent and a name.
                let dir = std::fs::canonicalize(dir).ok()?;
                let (parent, name) = (dir.parent()?, dir.file_name()?.to_str()?.to_owned());
                let shown = parent.display().to_string();
                Some((Self { shown, backend: Backend::Dir(parent.to_owned()) }, name))
            }
            Backend::Storage { store, prefix, retrier } => {
                let (shown, name) = self.shown.rsplit_once('/')?;
                let backend = Backend::Storage {
                    store: store.clone(),
                    prefix: prefix.parent()?,
                    retrier: retrier.clone(),
                };
                Some((Self { shown: shown.to_owned(), backend }, name.to_owned()))
            }
        }
    }

    /// Returns the path or URL for messages.
    pub fn shown(&self) -> &str {
        &self.shown
    }

    /// Returns the path or URL of a file for messages.
    pub(crate) fn shown_file(&self, name: &str) -> String {
        format!("{}/{name}", self.shown)
    }

    /// Lists the names of the top-level files and directories. The list is empty if the location does not
    /// exist.
    pub(crate) async fn names(&self) -> Result<Vec<String>> {
        let listed = match &self.backend {
            Backend::Dir(dir) => {
                let dir = dir.clone();
                blocking(move || names_in(&dir)).await
            }
            Backend::Storage { store, prefix, retrier } => {
                let listed = retrier.run(&self.shown, 0, || store.list_with_delimiter(Some(prefix))).await;
                listed.map_err(anyhow::Error::new).map(|listed| {
                    let objects = listed.objects.iter().filter(|object| !is_directory_marker(object, prefix));
                    let objects = objects.map(|object| &object.location);
                    let names = listed.common_prefixes.iter().chain(objects).filter_map(Key::filename);
                    names.map(str::to_owned).collect()
                })
            }
        };
        listed.with_context(|| format!("cannot look at {}", self.shown))
    }

    /// Lists the files in a subdirectory of the location.
    pub(crate) async fn files(&self, folder: &str) -> Result<Vec<ObjectInfo>> {
        let listed = match &self.backend {
            Backend::Dir(dir) => {
                let dir = dir.join(folder);
                blocking(move || files_in(&dir)).await
            }
            Backend::Storage { store, prefix, retrier } => {
                let (prefix, shown) = (prefix.clone().join(folder), self.shown_file(folder));
                let list = || store.list(Some(&prefix)).try_collect::<Vec<ObjectMeta>>();
                let listed = retrier.run(&shown, 0, list).await;
                let found = |object: ObjectMeta| ObjectInfo {
                    name: object.location.filename().unwrap_or_default().to_owned(),
                    bytes: object.size,
                    written: Duration::from_millis(
                        u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0),
                    ),
                };
                listed.map_err(anyhow::Error::new).map(|objects| {
                    objects
                        .into_iter()
                        .filter(|object| !is_directory_marker(object, &prefix))
                        .map(found)
                        .collect()
                })
            }
        };
        listed.with_context(|| format!("cannot look at {}", self.shown_file(folder)))
    }

    /// Opens a file for streaming. Returns `None` if it does not exist.
    pub(crate) async fn read(&self, name: &str) -> Result<Option<Content>> {
        let shown = self.shown_file(name);
        match &self.backend {
            Backend::Dir(dir) => match tokio::fs::File::open(dir.join(name)).await {
                Ok(file) => Ok(Some(chunks(file.into_std().await, shown))),
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
                Err(error) => Err(error).with_context(|| format!("cannot read {shown}")),
            },
            Backend::Storage { store, prefix, retrier } => {
                let key = key(prefix, name);
                let found = retrier.run(&shown, 0, || store.get(&key)).await;
                let found = if_found(found).with_context(|| format!("cannot read {shown}"))?;
                let Some(found) = found else { return Ok(None) };
                let failed = move |error| anyhow::Error::new(error).context(format!("cannot read {shown}"));
                Ok(Some(found.into_stream().map_err(failed).boxed()))
            }
        }
    }

    /// Reads an entire file, and fails if it is larger than `max_bytes`. Returns `None` if it does not exist.
    pub(crate) async fn read_all(&self, name: &str, most: u64) -> Result<Option<Vec<u8>>> {
        let shown = self.shown_file(name);
        let all = match &self.backend {
            Backend::Dir(_) => match self.read(name).await? {
                Some(content) => Some(collect(content, most).await?),
                None => None,
            },
            Backend::Storage { store, prefix, retrier } => {
                let key = key(prefix, name);
                let found = retrier.run(&shown, most, || download(store, &key, most)).await;
                if_found(found).with_context(|| format!("cannot read {shown}"))?
            }
        };
        ensure!(
            all.as_ref().is_none_or(|all| all.len() as u64 <= most),
            "{shown} is damaged: it is too long"
        );
        Ok(all)
    }

    /// Creates or replaces a file. The file is durable when this returns.
    pub(crate) async fn write(&self, name: &str, data: Bytes) -> Result<()> {
        let written = match &self.backend {
            Backend::Dir(dir) => {
                let (dir, name) = (dir.clone(), name.to_owned());
                blocking(move || write_in(&dir, &name, &data)).await
            }
            Backend::Storage { store, prefix, retrier } => {
                let (key, shown) = (key(prefix, name), self.shown_file(name));
                let written =
                    retrier.run(&shown, data.len() as u64, || store.put(&key, data.clone().into())).await;
                written.map(|_| ()).map_err(anyhow::Error::new)
            }
        };
        written.with_context(|| format!("cannot write {}", self.shown_file(name)))
    }

    /// Deletes a file, and its directory if that becomes empty. A missing file is not an error.
    pub(crate) async fn remove(&self, name: &str) -> Result<()> {
        let removed = match &self.backend {
            Backend::Dir(dir) => {
                let path = dir.join(name);
                blocking(move || remove_file(&path)).await
            }
            Backend::Storage { store, prefix, retrier } => {
                let (key, shown) = (key(prefix, name), self.shown_file(name));
                let deleted = retrier.run(&shown, 0, || store.delete(&key)).await;
                if_found(deleted).map(|_| ()).map_err(anyhow::Error::new)
            }
        };
        removed.with_context(|| format!("cannot remove {}", self.shown_file(name)))
    }
}

/// Converts environment variables to options for the object storage client.
fn storage_options(variables: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, String)> {
    let mut options: Vec<(String, String)> = variables
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, _)| VARIABLES.iter().any(|start| name.starts_with(start)))
        .map(|(name, value)| (name.to_ascii_lowercase(), value))
        .collect();
    // An explicit `http://` endpoint implies that the user accepts unencrypted connections.
    let is_plain =
        |(name, value): &(String, String)| name.contains("endpoint") && value.starts_with("http://");
    if options.iter().any(is_plain) {
        options.push(("allow_http".to_owned(), "true".to_owned()));
    }
    options.push(("timeout".to_owned(), REQUEST_TIMEOUT.to_owned()));
    options
}

fn key(prefix: &Key, name: &str) -> Key {
    name.split('/').fold(prefix.clone(), |key, part| key.join(part))
}

/// Whether `object` is the empty object `prefix/`, which storage consoles create to represent a directory.
/// The client removes the trailing slash from its key.
fn is_directory_marker(object: &ObjectMeta, prefix: &Key) -> bool {
    object.location == *prefix
}

/// Converts the error for a missing object to `None`.
fn if_found<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Reads an object, and stops as soon as it has more than `max_bytes`.
async fn download(store: &Arc<dyn ObjectStore>, key: &Key, max_bytes: u64) -> object_store::Result<Vec<u8>> {
    let content = store.get(key).await?.into_stream();
    collect(content, max_bytes).await
}

/// Concatenates a stream, and stops as soon as it has more than `max_bytes`.
async fn collect<E>(mut content: BoxStream<'static, Result<Bytes, E>>, max_bytes: u64) -> Result<Vec<u8>, E> {
    let mut all = Vec::new();
    while all.len() as u64 <= max_bytes {
        let Some(data) = content.try_next().await? else { break };
        all.extend_from_slice(&data);
    }
    Ok(all)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await??)
}

/// Streams a file in chunks of [`CHUNK_BYTES`].
fn chunks(file: File, shown: String) -> Content {
    let next = move |mut file: File| {
        let shown = shown.clone();
        async move {
            let read = blocking(move || {
                let mut data = Vec::with_capacity(CHUNK_BYTES);
                (&mut file).take(CHUNK_BYTES as u64).read_to_end(&mut data)?;
                Ok((data, file))
            });
            let (data, file) = read.await.with_context(|| format!("cannot read {shown}"))?;
            Ok((!data.is_empty()).then(|| (Bytes::from(data), file)))
        }
    };
    futures::stream::try_unfold(file, next).boxed()
}

fn names_in(dir: &Path) -> std::io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn files_in(dir: &Path) -> std::io::Result<Vec<ObjectInfo>> {
    let mut files = Vec::new();
    for name in names_in(dir)? {
        // Another process may have deleted the file since it was listed.
        let Ok(of) = dir.join(&name).metadata() else { continue };
        if of.is_file() {
            let written = of.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
            files.push(ObjectInfo { name, bytes: of.len(), written });
        }
    }
    Ok(files)
}

/// Writes a temporary file, syncs it, renames it and syncs the directory.
fn write_in(dir: &Path, name: &str, data: &[u8]) -> std::io::Result<()> {
    let path = dir.join(name);
    let folder = path.parent().unwrap_or(dir);
    make_dir(folder)?;
    // The suffix is random because another process may write the same file.
    let mut staged = path.clone().into_os_string();
    staged.push(format!(".{:08x}.new", rand::random::<u32>()));
    let mut file = File::options().write(true).create_new(true).mode(FILE_MODE).open(&staged)?;
    file.write_all(data)?;
    file.sync_all()?;
    std::fs::rename(&staged, &path)?;
    File::open(folder)?.sync_all()
}

/// Durably creates a directory and its missing parents.
fn make_dir(dir: &Path) -> std::io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    make_dir(parent)?;
    match DirBuilder::new().mode(DIR_MODE).create(dir) {
        // Another process created the directory first.
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| File::open(parent)?.sync_all()),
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
    async fn a_directory_keeps_files_that_only_their_owner_reads() {
        let dir = tempfile::tempdir().unwrap();
        let location = BackupLocation::open(&dir.path().join("a/b"), []).unwrap();
        assert!(location.names().await.unwrap().is_empty());
        location.write("one/file", Bytes::from_static(b"old")).await.unwrap();
        location.write("one/file", Bytes::from_static(b"new one")).await.unwrap();
        assert_eq!(location.names().await.unwrap(), ["one"]);
        let files = location.files("one").await.unwrap();
        assert_eq!(
            files.iter().map(|file| (file.name.as_str(), file.bytes)).collect::<Vec<_>>(),
            [("file", 7)]
        );
        for (path, mode) in [("a/b", DIR_MODE), ("a/b/one", DIR_MODE), ("a/b/one/file", FILE_MODE)] {
            let of = dir.path().join(path).metadata().unwrap();
            assert_eq!(of.permissions().mode() & 0o777, mode, "{path}");
        }
        assert_eq!(location.read_all("one/file", 7).await.unwrap().unwrap(), b"new one");
        assert!(location.read_all("one/file", 6).await.is_err());
        assert!(location.read_all("one/other", 7).await.unwrap().is_none());
        location.remove("one/file").await.unwrap();
        location.remove("one/file").await.unwrap();
        assert!(location.names().await.unwrap().is_empty(), "an empty folder goes with its last file");
    }

    #[test]
    fn urls_have_no_credentials_and_are_of_a_storage() {
        let why = |url: &str| format!("{:#}", BackupLocation::open(Path::new(url), []).unwrap_err());
        assert!(why("s3://key:secret@bucket/x").contains("credentials do not belong into a URL"));
        for url in [
            "s3://key:secret@bucket/x",
            "s3://key:sec/ret@bucket/x",
            "s3://key:12/ret@bucket/x",
            "s3://key@bucket",
        ] {
            assert!(!why(url).contains("key") && !why(url).contains("ret@"), "{}", why(url));
        }
        assert!(why("ftp://host/x").contains("of no storage that is known"));
        assert_eq!(BackupLocation::open(Path::new("file:///srv/backup"), []).unwrap().shown(), "/srv/backup");
    }

    #[test]
    fn variables_of_storages_count_and_an_endpoint_without_tls_is_taken() {
        let of = |pairs: &[(&str, &str)]| {
            storage_options(pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())))
        };
        let with = of(&[("AWS_ENDPOINT", "http://127.0.0.1:9000"), ("TOKEN", "x")]);
        assert!(with.contains(&("aws_endpoint".to_owned(), "http://127.0.0.1:9000".to_owned())));
        assert!(
            with.iter().any(|(name, _)| name == "allow_http")
                && !with.iter().any(|(name, _)| name == "token")
        );
        assert!(!of(&[("AWS_ENDPOINT", "https://minio")]).iter().any(|(name, _)| name == "allow_http"));
    }
}

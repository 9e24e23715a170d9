//! The backups of a place, each in a folder of its own, and how several processes get along there without locks.
//!
//! A backup uses files of earlier ones, which must not go meanwhile. So a process marks its folder before it looks at what
//! is there, and goes on renewing the mark until its manifest is written. Who removes files first removes manifests, then
//! looks for marks, and leaves all files where there is one. What a backup writes lies in its own folder, whose name nobody
//! else has.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::manifest::{self, Manifest, PartFile};
use super::place::{Found, Place};

/// The mark of a backup that is being written.
const MARK: &str = "running";
/// How often it is renewed, and after which time without that its process is taken for dead.
const RENEW_EVERY: Duration = Duration::from_secs(60);
const DEAD_AFTER: Duration = Duration::from_secs(3_600);
/// Directories that file systems make in their root.
const NO_CONTENT: [&str; 1] = ["lost+found"];

/// A folder of a backup, whole or not.
#[derive(Debug)]
pub(super) struct Folder {
    pub(super) name: String,
    files: Vec<Found>,
}

impl Folder {
    fn file(&self, name: &str) -> Option<&Found> {
        self.files.iter().find(|file| file.name == name)
    }

    /// Whether its backup is whole.
    pub(super) fn is_whole(&self) -> bool {
        self.file(manifest::FILE).is_some()
    }

    /// Whether somebody writes it, or has done so until a short while ago.
    pub(super) fn is_marked(&self) -> bool {
        self.file(MARK).is_some()
    }
}

/// All folders, the oldest first.
pub(super) async fn list(place: &Place) -> Result<Vec<Folder>> {
    let mut names = place.names().await?;
    names.retain(|name| manifest::is_name(name));
    names.sort_unstable();
    let mut folders = Vec::with_capacity(names.len());
    for name in names {
        let files = place.files(&name).await?;
        folders.push(Folder { name, files });
    }
    Ok(folders)
}

/// The backup that an argument names: that of its folder, or the newest one of a place.
///
/// # Errors
/// Where there is none, its manifest cannot be used, or the place has backups of several clusters: after a loss the newest one may
/// be of the new cluster, which has nothing yet.
pub(super) async fn find(named: &Path) -> Result<(Place, Manifest)> {
    let (place, names) = named_by(named).await?;
    let manifest = Manifest::read(&place, names.last().map_or("", String::as_str)).await?;
    let mut newest = BTreeMap::from([(manifest.cluster_id.clone(), manifest.name.clone())]);
    for name in names.iter().rev().skip(1) {
        if let Ok(other) = Manifest::read(&place, name).await {
            newest.entry(other.cluster_id).or_insert(other.name);
        }
    }
    if newest.len() > 1 {
        let newest: Vec<String> =
            newest.into_iter().map(|(cluster, name)| format!("{name} of cluster {cluster}")).collect();
        bail!(
            "{} has backups of several clusters: name one as PLACE/NAME. The newest are {}",
            place.shown(),
            newest.join(", ")
        );
    }
    Ok((place, manifest))
}

/// Does something with the backups that an argument names, whose files all stay meanwhile.
pub(super) async fn holding<T>(named: &Path, work: impl Future<Output = T>) -> T {
    let mark = hold(named).await;
    let done = work.await;
    if let Some(mark) = mark {
        // One that stays counts for an hour.
        let _ = mark.end().await;
    }
    done
}

/// Has the files of all backups that an argument names stay until the mark is taken away. `None` where nothing can be written: then
/// nobody else may remove backups there meanwhile.
async fn hold(named: &Path) -> Option<Mark> {
    let (place, names) = named_by(named).await.ok()?;
    if names.iter().all(String::is_empty) {
        return None;
    }
    Mark::set(&place, &manifest::new_name(jiff::Timestamp::now())).await.ok()
}

/// All backups that an argument names, the oldest first: that of its folder, or those of a place. An empty name is that of
/// one that lies alone in a directory, if there is any.
pub(super) async fn named_by(named: &Path) -> Result<(Place, Vec<String>)> {
    let place = Place::open(named)?;
    if let Some((parent, name)) = place.parent().filter(|(_, name)| manifest::is_name(name)) {
        return Ok((parent, vec![name]));
    }
    let whole = list(&place).await?.into_iter().filter(Folder::is_whole);
    let mut names: Vec<String> = whole.map(|folder| folder.name).collect();
    if names.is_empty() {
        names.push(String::new());
    }
    Ok((place, names))
}

/// Refuses a place with anything else in it: that may be still wanted, or an older backup.
pub(super) async fn check_usable(place: &Place) -> Result<()> {
    let names = place.names().await?;
    let mut is_used = names.iter().any(|name| manifest::is_name(name));
    if !is_used && names.iter().any(|name| name == manifest::FILE) {
        // Somebody has removed all backups, and left what lies beside them.
        is_used = Manifest::find(place, "")
            .await
            .is_ok_and(|beside| beside.is_some_and(|beside| !beside.name.is_empty()));
    }
    let is_empty = names.iter().all(|name| NO_CONTENT.contains(&name.as_str()));
    ensure!(is_used || is_empty, "{} is not empty: give a directory of its own", place.shown());
    Ok(())
}

/// The mark of the backup that this process writes.
pub(super) struct Mark {
    place: Place,
    name: String,
    renewing: JoinHandle<()>,
    renewed: watch::Receiver<SystemTime>,
    /// The mark is renewed until this is gone.
    stop: oneshot::Sender<()>,
}

impl Mark {
    /// Marks a folder. Only after that may the process look at what it can use.
    pub(super) async fn set(place: &Place, name: &str) -> Result<Self> {
        let file = format!("{name}/{MARK}");
        let text = Bytes::from_static(b"backups are being written or read here\n");
        place.write(&file, text.clone()).await?;
        let (sender, renewed) = watch::channel(SystemTime::now());
        let (stop, mut stopped) = oneshot::channel();
        let to = place.clone();
        let renewing = tokio::spawn(async move {
            while timeout(RENEW_EVERY, &mut stopped).await.is_err() {
                // Else it is tried again in time.
                if to.write(&file, text.clone()).await.is_ok() {
                    sender.send_replace(SystemTime::now());
                }
            }
        });
        Ok(Self { place: place.clone(), name: name.to_owned(), renewing, renewed, stop })
    }

    /// Whether others have seen the mark all the time: a machine may have slept.
    pub(super) fn check(&self) -> Result<()> {
        let since = self.renewed.borrow().elapsed().unwrap_or_default();
        ensure!(
            since < DEAD_AFTER / 2,
            "nothing could be written for {} minutes, so files that the backup needs may be gone: begin again",
            since.as_secs() / 60
        );
        Ok(())
    }

    /// Takes the mark away.
    pub(super) async fn end(self) -> Result<()> {
        // One that is being written now must not come after its end.
        drop(self.stop);
        self.renewing.await?;
        self.place.remove(&format!("{}/{MARK}", self.name)).await
    }
}

/// Removes what a backup has written that has failed: no other one uses it.
pub(super) async fn abandon(place: &Place, name: &str) -> Result<()> {
    for file in place.files(name).await?.iter().filter(|file| file.name != MARK) {
        place.remove(&format!("{name}/{}", file.name)).await?;
    }
    Ok(())
}

/// What a new backup can use of earlier ones.
#[derive(Default)]
pub(super) struct Known {
    /// Files by the checksum of what is in them.
    pub(super) files: HashMap<String, PartFile>,
    /// The node that each shard's last copy came from: other replicas cut their data into other generations.
    pub(super) nodes: HashMap<u32, u64>,
}

/// Looks at the backups of a place. Files that are gone or have another size are not used, so that a next backup writes
/// them anew.
pub(super) async fn known(place: &Place, cluster_id: &str) -> Result<Known> {
    let folders = list(place).await?;
    let sizes: HashMap<String, u64> = folders
        .iter()
        .flat_map(|folder| {
            folder.files.iter().map(|file| (format!("{}/{}", folder.name, file.name), file.bytes))
        })
        .collect();
    let mut known = Known::default();
    for folder in folders.iter().filter(|folder| folder.is_whole()) {
        // One that is damaged, or was removed just now, is of no use here; `tricord check` tells of it.
        let Ok(manifest) = Manifest::read(place, &folder.name).await else { continue };
        if manifest.cluster_id == cluster_id {
            known.nodes.extend(manifest.copies.iter().map(|copy| (copy.shard, copy.node)));
        }
        for file in manifest.copies.into_iter().flat_map(|copy| copy.files) {
            let manifest::Content::Packed { sha256, .. } = &file.content else { continue };
            if sizes.get(&file.name) == Some(&file.bytes) {
                known.files.insert(sha256.clone(), file);
            }
        }
    }
    Ok(known)
}

/// What decides whether a backup is kept.
struct Kept {
    name: String,
    is_complete: bool,
}

/// The backups of one cluster that go, of all from the oldest to the newest: those before the last `keep`, but never the
/// last one that has all shards.
fn past(backups: &[Kept], keep: usize) -> BTreeSet<&str> {
    let last_complete = backups.iter().rposition(|backup| backup.is_complete);
    let old = backups.iter().enumerate().take(backups.len().saturating_sub(keep.max(1)));
    old.filter(|(at, _)| Some(*at) != last_complete).map(|(_, backup)| backup.name.as_str()).collect()
}

/// Removes the backups of a cluster before its last `keep`, and all files that no backup needs: theirs, and what
/// interrupted ones have left. The caller's mark is still set. Answers how many backups were removed.
///
/// # Errors
/// Where something cannot be removed, or a manifest cannot be read, which may need any file: a later call goes on.
pub(super) async fn tidy(place: &Place, mark: &Mark, cluster_id: &str, keep: Option<usize>) -> Result<usize> {
    let before = list(place).await?;
    let mut backups = Vec::new();
    // Files with the folders of the backups that need them.
    let mut needed: HashMap<String, Vec<&str>> = HashMap::new();
    for folder in before.iter().filter(|folder| folder.is_whole()) {
        let Some(manifest) = Manifest::find(place, &folder.name).await? else { continue };
        if manifest.cluster_id == cluster_id {
            backups.push(Kept { name: folder.name.clone(), is_complete: manifest.missing.is_empty() });
        }
        for file in manifest.copies.into_iter().flat_map(|copy| copy.files) {
            needed.entry(file.name).or_default().push(&folder.name);
        }
    }
    let mut past = keep.map(|keep| past(&backups, keep)).unwrap_or_default();
    // Another process may have made a newer one meanwhile, which is for it to tell.
    past.remove(mark.name.as_str());
    for name in &past {
        place.remove(&Manifest::file_of(name)).await?;
    }
    // From here on the order matters: who has seen a manifest that is gone is marked, or has written its own by now.
    if is_anybody_else_there(&list(place).await?, &mark.name) {
        return Ok(past.len());
    }
    let mut needed: HashSet<String> = needed
        .into_iter()
        .filter(|(_, by)| by.iter().any(|name| !past.contains(name)))
        .map(|(file, _)| file)
        .collect();
    let is_new = |folder: &&Folder| {
        folder.is_whole() && !before.iter().any(|known| known.name == folder.name && known.is_whole())
    };
    for folder in list(place).await?.iter().filter(is_new) {
        if let Some(manifest) = Manifest::find(place, &folder.name).await? {
            needed.extend(manifest.files().map(|file| file.name.clone()));
        }
    }
    for folder in before.iter().filter(|folder| folder.name != mark.name) {
        for file in folder.files.iter().filter(|file| file.name != manifest::FILE) {
            let name = format!("{}/{}", folder.name, file.name);
            if !needed.contains(&name) {
                place.remove(&name).await?;
            }
        }
    }
    Ok(past.len())
}

/// Whether another process writes a backup, by the clock of the place: that of the caller's own mark.
fn is_anybody_else_there(folders: &[Folder], own: &str) -> bool {
    let marks: Vec<(&str, Duration)> = folders
        .iter()
        .filter_map(|folder| Some((folder.name.as_str(), folder.file(MARK)?.written)))
        .collect();
    let Some((_, now)) = marks.iter().find(|(name, _)| *name == own) else { return true };
    marks.iter().any(|(name, written)| *name != own && *written + DEAD_AFTER > *now)
}

#[cfg(test)]
mod tests {
    use super::super::manifest::{Content, ShardCopy};
    use super::*;

    fn file(name: &str, sha256: &str) -> PartFile {
        let content = Content::Packed { sha256: sha256.to_owned(), length: 4 };
        PartFile { name: name.to_owned(), bytes: 4, content }
    }

    /// A backup of a cluster with one shard.
    async fn add(place: &Place, name: &str, cluster: &str, files: Vec<PartFile>) {
        for file in files.iter().filter(|file| file.name.starts_with(name)) {
            place.write(&file.name, Bytes::from_static(b"data")).await.unwrap();
        }
        let copy = ShardCopy {
            shard: 0,
            seq: 1,
            epoch: 1,
            node: 2,
            store_format: 5,
            window_ms: 1,
            retention_classes: Vec::new(),
            files,
        };
        let manifest = Manifest {
            name: name.to_owned(),
            created: "2026-01-01T00:00:00Z".to_owned(),
            build: "0".to_owned(),
            cluster_id: cluster.to_owned(),
            shards: 1,
            replicas: 1,
            min_insync: 1,
            missing: Vec::new(),
            copies: vec![copy],
            limits: Default::default(),
            credentials: Default::default(),
            rules: Vec::new(),
        };
        manifest.write(place).await.unwrap();
    }

    fn name(day: u32) -> String {
        format!("202601{day:02}T000000Z-000000")
    }

    fn part(day: u32, number: u64) -> String {
        format!("{}/{}", name(day), manifest::part_name(0, number))
    }

    async fn all(place: &Place) -> Vec<String> {
        let folders = list(place).await.unwrap();
        let in_folder = |folder: Folder| {
            let files = folder.files.into_iter().filter(|file| file.name != manifest::FILE);
            files.map(|file| format!("{}/{}", folder.name, file.name)).collect::<Vec<_>>()
        };
        let mut files: Vec<String> = folders.into_iter().flat_map(in_folder).collect();
        files.sort();
        files
    }

    #[tokio::test]
    async fn old_backups_go_with_the_files_that_no_other_needs() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place::open(dir.path()).unwrap();
        let (shared, old) = (file(&part(1, 0), "a"), file(&part(1, 1), "b"));
        add(&place, &name(1), "ours", vec![shared.clone(), old]).await;
        add(&place, &name(2), "other", vec![file(&part(2, 0), "c")]).await;
        add(&place, &name(3), "ours", vec![shared.clone(), file(&part(3, 0), "d")]).await;
        // One that was interrupted.
        place.write(&part(4, 0), Bytes::from_static(b"half")).await.unwrap();

        // While another process writes, all files stay.
        let mark = Mark::set(&place, &name(6)).await.unwrap();
        let other = Mark::set(&place, &name(5)).await.unwrap();
        let files = all(&place).await;
        assert_eq!(tidy(&place, &mark, "ours", None).await.unwrap(), 0);
        assert_eq!(all(&place).await, files);
        other.end().await.unwrap();

        let known = known(&place, "ours").await.unwrap();
        assert_eq!(known.nodes, HashMap::from([(0, 2)]));
        assert_eq!(known.files.len(), 4);
        assert_eq!(tidy(&place, &mark, "ours", Some(1)).await.unwrap(), 1);
        mark.end().await.unwrap();
        assert_eq!(all(&place).await, [part(1, 0), part(2, 0), part(3, 0)]);
        let names: Vec<String> = list(&place)
            .await
            .unwrap()
            .into_iter()
            .filter(Folder::is_whole)
            .map(|folder| folder.name)
            .collect();
        assert_eq!(names, [name(2), name(3)], "that of another cluster stays");
    }

    #[tokio::test]
    async fn of_several_clusters_one_has_to_be_named() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place::open(dir.path()).unwrap();
        add(&place, &name(1), "lost", vec![file(&part(1, 0), "a")]).await;
        assert_eq!(find(dir.path()).await.unwrap().1.name, name(1));
        add(&place, &name(2), "new", Vec::new()).await;
        let error = find(dir.path()).await.unwrap_err().to_string();
        assert!(error.contains(&format!("{} of cluster lost", name(1))), "{error}");
        assert_eq!(find(&dir.path().join(name(1))).await.unwrap().1.cluster_id, "lost");
    }

    #[tokio::test]
    async fn backups_that_are_read_keep_their_files() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place::open(dir.path()).unwrap();
        add(&place, &name(1), "ours", vec![file(&part(1, 0), "a")]).await;
        add(&place, &name(2), "ours", vec![file(&part(2, 0), "b")]).await;
        let reading = hold(dir.path()).await.unwrap();
        let mark = Mark::set(&place, &name(3)).await.unwrap();
        assert_eq!(tidy(&place, &mark, "ours", Some(1)).await.unwrap(), 1);
        assert!(all(&place).await.contains(&part(1, 0)));
        reading.end().await.unwrap();
        tidy(&place, &mark, "ours", Some(1)).await.unwrap();
        assert!(!all(&place).await.contains(&part(1, 0)));
        place.write(&part(3, 0), Bytes::from_static(b"half")).await.unwrap();
        abandon(&place, &name(3)).await.unwrap();
        mark.end().await.unwrap();
        assert_eq!(all(&place).await, [part(2, 0)]);
    }

    #[test]
    fn the_last_backup_with_all_shards_is_never_removed() {
        let backups = |complete: &[bool]| -> Vec<Kept> {
            let all = complete.iter().zip('a'..);
            all.map(|(is_complete, name)| Kept { name: name.to_string(), is_complete: *is_complete })
                .collect()
        };
        let gone = |complete: &[bool], keep| past(&backups(complete), keep).into_iter().collect::<String>();
        assert_eq!(gone(&[true, true, true], 2), "a");
        assert_eq!(gone(&[true, true, false, false], 1), "ac");
        assert_eq!(gone(&[true, true], 5), "");
        assert_eq!(gone(&[false, false], 0), "a");
    }

    #[tokio::test]
    async fn only_places_of_backups_are_used() {
        let dir = tempfile::tempdir().unwrap();
        let place = Place::open(dir.path()).unwrap();
        std::fs::create_dir(dir.path().join("lost+found")).unwrap();
        check_usable(&place).await.unwrap();
        std::fs::write(dir.path().join("backup.json"), "of an older build").unwrap();
        assert!(check_usable(&place).await.unwrap_err().to_string().contains("is not empty"));
        add(&place, &name(1), "ours", Vec::new()).await;
        check_usable(&place).await.unwrap();
    }
}

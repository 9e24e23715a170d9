//! Finds corrupt level 0 (L0) files while the database is closed.
//!
//! L0 holds flushed memtables and the ingested files that overlap them. Its files may overlap each other, so
//! every iterator over a column family seeks in all of them. A file that cannot be opened, or cannot be read
//! at its next key, therefore also fails reads of smaller keys. RocksDB never drops such a file, but
//! [`crate::unlist`] can.

use std::collections::BTreeSet;
use std::path::Path;

use rocksdb::ReadOptions;

use crate::logs::{manifest, unreadable};
use crate::{Broken, Error, Options, Rocks, unlist};

/// Returns the L0 files of `families` that are missing, truncated, unreadable at their start, or listed in
/// `dropped`.
///
/// The smallest files, up to a total of `max_scan_bytes`, are scanned completely and returned if any part is
/// corrupt. Flushed memtables are small and span a wide key range, whereas corruption inside a large file
/// affects few other keys.
///
/// The reads use a temporary database of hard links in `scratch_dir`. The original database is not modified.
///
/// # Errors
/// Returns an [`Error`] if the database cannot be opened or I/O fails.
pub fn broken_in_first_level(
    path: &Path,
    options: &Options,
    families: &[&str],
    let_go: &BTreeSet<String>,
    most_bytes: u64,
    aside: &Path,
) -> Result<Vec<Broken>, Error> {
    let (mut others, mut first) = (Vec::new(), Vec::new());
    {
        let rocks = Rocks::open_read_only(path, options)?;
        for family in options.families.iter().map(|family| family.name) {
            for file in rocks.every_file(family)? {
                let is_asked = file.level == 0 && families.contains(&family);
                if is_asked { &mut first } else { &mut others }.push(file);
            }
        }
    }
    let (mut there, mut broken): (Vec<_>, Vec<_>) =
        first.into_iter().partition(|file| file.is_there && !let_go.contains(&file.name));
    if there.is_empty() {
        return Ok(broken);
    }
    others.extend(broken.iter().cloned());
    clear(aside)?;
    if let Err(error) = link(path, aside, &there) {
        tracing::warn!(%error, "files of RocksDB's first level are not looked at before it is opened");
        clear(aside)?;
        return Ok(broken);
    }
    let aside = Aside { path: aside, options, families };
    let found = unlist(aside.path, &others).and_then(|()| aside.find(&mut there, most_bytes));
    clear(aside.path)?;
    broken.extend(found?);
    Ok(broken)
}

/// Hard-links `files` into `scratch_dir`, and copies the MANIFEST and `CURRENT` there.
fn link(path: &Path, aside: &Path, files: &[Broken]) -> Result<(), Error> {
    let made = std::fs::create_dir_all(aside);
    made.map_err(|error| unreadable(aside, &error))?;
    let list = manifest(path)?;
    for copied in [list.as_path(), &path.join("CURRENT")] {
        let copy = std::fs::copy(copied, aside.join(copied.file_name().unwrap_or_default()));
        copy.map_err(|error| unreadable(copied, &error))?;
    }
    for file in files {
        let linked = path.join(&file.name);
        std::fs::hard_link(&linked, aside.join(&file.name)).map_err(|error| unreadable(&linked, &error))?;
    }
    Ok(())
}

fn clear(aside: &Path) -> Result<(), Error> {
    match std::fs::remove_dir_all(aside) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(unreadable(aside, &error)),
        _ => Ok(()),
    }
}

/// A temporary database that contains only the L0 files to check.
struct Aside<'a> {
    path: &'a Path,
    options: &'a Options,
    families: &'a [&'a str],
}

impl Aside<'_> {
    fn find(&self, files: &mut Vec<Broken>, most_bytes: u64) -> Result<Vec<Broken>, Error> {
        let mut found = self.failing(files, false)?;
        files.sort_by_key(|file| file.bytes);
        let mut read = 0;
        let is_too_much = |file: &mut Broken| {
            read += file.bytes;
            read > most_bytes
        };
        let passed: Vec<Broken> = files.extract_if(.., is_too_much).collect();
        if !files.is_empty() {
            unlist(self.path, &passed)?;
            found.extend(self.failing(files, true)?);
        }
        Ok(found)
    }

    /// Repeatedly reads the database and removes the files that fail, until a read succeeds. Returns the
    /// removed files.
    fn failing(&self, files: &mut Vec<Broken>, as_a_whole: bool) -> Result<Vec<Broken>, Error> {
        let mut found = Vec::new();
        while !files.is_empty()
            && let Some(failed) = self.read(as_a_whole)?
        {
            // If the error mentions no file, all remaining files are suspect.
            let is_named = files.iter().any(|file| failed.contains(&file.name));
            let out: Vec<Broken> =
                files.extract_if(.., |file| !is_named || failed.contains(&file.name)).collect();
            unlist(self.path, &out)?;
            found.extend(out);
        }
        Ok(found)
    }

    /// Reads all column families. Returns the files that corruption errors mentioned, or `None` if no error
    /// occurred.
    fn read(&self, as_a_whole: bool) -> Result<Option<BTreeSet<String>>, Error> {
        let rocks = Rocks::open_read_only(self.path, self.options)?;
        let mut has_failed = false;
        for family in self.families {
            match rocks.read_hidden(family, as_a_whole) {
                Err(error) if error.is_corruption() => has_failed = true,
                read => read?,
            }
        }
        Ok(has_failed.then(|| rocks.suspects()))
    }
}

impl Rocks {
    /// Reads the first entry of a column family, or all entries if `full_scan` is set. Includes range-deleted
    /// entries, because other reads may still load their blocks.
    fn read_hidden(&self, family: &str, as_a_whole: bool) -> Result<(), Error> {
        let mut options = ReadOptions::default();
        options.set_verify_checksums(true);
        #[expect(deprecated, reason = "deprecated for speed alone")]
        options.set_ignore_range_deletions(true);
        let mut all = self.db.raw_iterator_cf_opt(&self.family(family)?, options);
        all.seek_to_first();
        while as_a_whole && all.valid() {
            all.next();
        }
        self.wrap(all.status())
    }
}

//! Numbering of retention classes. Keys start with a class number, and the `CLASSES` file maps the numbers to
//! names.
//!
//! Number 0 is the default class and [`ARCHIVE_CLASS`] that of archives; the file lists neither. Any other
//! class is assigned a permanent number when the store is first opened with it. Numbers are local to a data
//! directory, so snapshots carry class names.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use tricord_model::{RetentionClass, RetentionPolicy, ShardId, Tenant};

use crate::{Error, durable};

/// The file that maps class numbers to names.
const CLASSES_FILE: &str = "CLASSES";

/// The number of the built-in class of archives. It is the highest number, because 255 ends the key range.
pub(crate) const ARCHIVE_CLASS: u8 = 254;

/// A retention class that has been assigned a number.
#[derive(Debug)]
struct ClassState {
    name: String,
    /// The class settings, or `None` if the class is no longer configured and must not have data.
    config: Option<RetentionClass>,
    /// The number of generations that retention has dropped since startup.
    dropped_generations: AtomicU64,
}

/// The retention classes of a store, by number.
#[derive(Debug)]
pub(crate) struct RetentionClasses {
    by_number: BTreeMap<u8, ClassState>,
    retention: RetentionPolicy,
}

impl RetentionClasses {
    /// Reads the class numbers in `dir`, and assigns numbers to new classes. `has_class_data` returns whether
    /// any class that the file must list has data.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is corrupt, or missing although its numbers are in use. [`Error::Io`]
    /// if I/O fails.
    pub(crate) fn open(
        dir: &Path,
        retention: &RetentionPolicy,
        has_class_data: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<Self, Error> {
        let path = dir.join(CLASSES_FILE);
        let mut names = match std::fs::read(&path) {
            Ok(bytes) => parse(&bytes).ok_or_else(|| {
                let path = path.display();
                Error::corrupt(format!("cannot parse the retention class numbers in {path}"))
            })?,
            // Reassigning the numbers could attribute data to the wrong class and drop it too early.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && has_class_data()? => {
                return Err(Error::corrupt(format!(
                    "{} is missing, but there is data in non-default retention classes; restore the \
                     file, or give this node a new data directory so that its shards are copied again",
                    path.display()
                )));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(Error::io("read", &path, &error)),
        };

        let stored_count = names.len();
        for class in retention.classes().iter().skip(1) {
            if names.values().any(|name| *name == class.name) {
                continue;
            }
            let number = names.keys().last().copied().unwrap_or(0).saturating_add(1);
            names.insert(number, class.name.clone());
        }
        if names.keys().any(|number| *number >= ARCHIVE_CLASS) {
            return Err(Error::Invalid(format!(
                "too many retention classes: this data directory has used all {} class numbers",
                ARCHIVE_CLASS - 1
            )));
        }

        if names.len() > stored_count {
            durable::replace(dir, CLASSES_FILE, encode(&names).as_bytes())?;
        }

        names.insert(0, RetentionClass::DEFAULT.to_owned());
        names.insert(ARCHIVE_CLASS, RetentionClass::ARCHIVE.to_owned());
        let class = |(number, name): (u8, String)| {
            let mut classes = retention.classes().iter().chain([retention.archive_class()]);
            let config = classes.find(|class| class.name == name).cloned();
            (number, ClassState { name, config, dropped_generations: AtomicU64::new(0) })
        };
        Ok(Self { by_number: names.into_iter().map(class).collect(), retention: retention.clone() })
    }

    /// Returns the number of a tenant's class.
    pub(crate) fn number_for_tenant(&self, tenant: &Tenant) -> u8 {
        self.number(&self.retention.class_for(tenant).name).unwrap_or(0)
    }

    /// Returns the number of the class in which a flush stores a tenant's data. Replicas need not agree on it.
    pub(crate) fn number_for_flush(&self, tenant: &Tenant, now_ms: i64) -> u8 {
        let now = UNIX_EPOCH + Duration::from_millis(now_ms.try_into().unwrap_or(0));
        self.number(&self.retention.flush_class_for(tenant, now).name).unwrap_or(0)
    }

    /// Returns the number of a configured class.
    pub(crate) fn number(&self, name: &str) -> Option<u8> {
        let mut classes = self.by_number.iter();
        classes.find(|(_, class)| class.name == name && class.config.is_some()).map(|(number, _)| *number)
    }

    /// Returns the name of a class.
    pub(crate) fn name(&self, number: u8) -> Option<&str> {
        self.by_number.get(&number).map(|class| class.name.as_str())
    }

    /// Returns all numbers that were ever assigned, in ascending order.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u8> + '_ {
        self.by_number.keys().copied()
    }

    /// Returns a class's retention period in milliseconds, or `None` if it is unlimited.
    pub(crate) fn retention_ms(&self, number: u8) -> Option<i64> {
        self.by_number.get(&number)?.config.as_ref()?.period_ms
    }

    /// Returns whether class `first` retains data at least as long as class `second`.
    pub(crate) fn retains_at_least_as_long(&self, first: u8, second: u8) -> bool {
        match (self.retention_ms(first), self.retention_ms(second)) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(first), Some(second)) => first >= second,
        }
    }

    /// Returns the error for a shard that another node has sent with data of a class that is not configured.
    pub(crate) fn missing_class_error(shard: ShardId, name: &str) -> Error {
        Error::Invalid(format!(
            "shard {shard} has data in retention class {name:?}, which is missing from retention_classes on \
             this node; configure the same classes on all data nodes"
        ))
    }

    /// Checks that a class with data on disk is still configured.
    pub(crate) fn check_configured(&self, number: u8) -> Result<(), Error> {
        match self.by_number.get(&number) {
            Some(ClassState { config: Some(_), .. }) => Ok(()),
            Some(ClassState { name, .. }) => Err(Error::Invalid(format!(
                "retention class {name:?} has data on this node but is missing from retention_classes; \
                 add it back, and remove it only after no tenant uses it and its data has expired"
            ))),
            None => Err(Error::corrupt(format!(
                "found data for retention class number {number}, which is not listed in {CLASSES_FILE}"
            ))),
        }
    }

    /// Adds to a class's count of dropped generations.
    pub(crate) fn record_dropped(&self, number: u8, count: u64) {
        if let Some(class) = self.by_number.get(&number) {
            class.dropped_generations.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Returns the number of generations of a class that were dropped since startup.
    pub(crate) fn dropped_count(&self, number: u8) -> u64 {
        self.by_number.get(&number).map_or(0, |class| class.dropped_generations.load(Ordering::Relaxed))
    }
}

/// Encodes one `number=name` line per class, followed by a `crc32c=` line with their checksum.
fn encode(names: &BTreeMap<u8, String>) -> String {
    let lines: String = names.iter().map(|(number, name)| format!("{number}={name}\n")).collect();
    format!("{lines}crc32c={:08x}\n", crc32c::crc32c(lines.as_bytes()))
}

fn parse(bytes: &[u8]) -> Option<BTreeMap<u8, String>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let pair = |line: &str| {
        let (number, name) = line.split_once('=')?;
        Some((number.parse::<u8>().ok().filter(|number| *number > 0)?, name.to_owned()))
    };
    let names = text.lines().filter(|line| !line.starts_with("crc32c=")).map(pair).collect::<Option<_>>()?;
    // Re-encode and compare, which verifies the checksum and every other byte.
    (encode(&names) == text).then_some(names)
}

#[cfg(test)]
mod tests {
    use tricord_model::{HumanDuration, RetentionSettings};

    use super::*;

    fn retention(classes: &[(&str, &str)]) -> RetentionPolicy {
        let classes =
            classes.iter().map(|(name, period)| ((*name).to_owned(), period.parse().unwrap())).collect();
        let named = "long".to_owned();
        let settings = RetentionSettings { classes, named, ..RetentionSettings::default() };
        RetentionPolicy::from_settings(HumanDuration::from_days(30), &settings).unwrap()
    }

    #[test]
    fn class_numbers_are_stable_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let open = |classes: &[(&str, &str)]| {
            RetentionClasses::open(dir.path(), &retention(classes), || Ok(false)).unwrap()
        };
        let first = open(&[("long", "400d"), ("short", "3d")]);
        assert_eq!(
            (first.number("default"), first.number("long"), first.number("short")),
            (Some(0), Some(1), Some(2))
        );
        assert_eq!(
            (
                first.number_for_tenant(&Tenant::default()),
                first.number_for_tenant(&Tenant::new("a").unwrap())
            ),
            (0, 1)
        );
        assert!(
            first.retains_at_least_as_long(1, 0)
                && first.retains_at_least_as_long(0, 2)
                && !first.retains_at_least_as_long(2, 1)
        );
        let second = open(&[("all", "0"), ("long", "1y")]);
        assert_eq!(
            (second.number("all"), second.number("long"), second.number("short")),
            (Some(3), Some(1), None)
        );
        assert!(second.retains_at_least_as_long(3, 1) && !second.retains_at_least_as_long(1, 3));
        assert_eq!(
            (second.name(2), second.numbers().collect::<Vec<_>>()),
            (Some("short"), vec![0, 1, 2, 3, ARCHIVE_CLASS])
        );
        assert_eq!(second.number_for_tenant(&Tenant::default().archive("a").unwrap()), ARCHIVE_CLASS);
        assert_eq!(second.retention_ms(ARCHIVE_CLASS), None);
        assert!(second.check_configured(ARCHIVE_CLASS).is_ok());
        assert!(second.check_configured(1).is_ok());
        assert!(
            matches!(second.check_configured(2), Err(Error::Invalid(text)) if text.contains("\"short\""))
        );
        assert!(matches!(second.check_configured(9), Err(Error::Corrupt(_))));
    }

    #[test]
    fn detects_any_bit_flip_or_truncation() {
        let dir = tempfile::tempdir().unwrap();
        let retention = retention(&[("long", "400d"), ("short", "3d")]);
        let open = || RetentionClasses::open(dir.path(), &retention, || Ok(false));
        open().unwrap();
        let path = dir.path().join(CLASSES_FILE);
        let bytes = std::fs::read(&path).unwrap();
        for offset in 0..bytes.len() {
            let mut corrupt = bytes.clone();
            corrupt[offset] ^= 1;
            for corrupt in [&corrupt[..], &bytes[..offset]] {
                std::fs::write(&path, corrupt).unwrap();
                assert!(matches!(open(), Err(Error::Corrupt(_))), "at {offset}");
            }
        }
    }
}

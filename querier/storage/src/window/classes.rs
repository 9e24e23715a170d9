//! Numbering of retention classes. Keys start with a class number, and the `CLASSES` file maps the numbers to
//! names.
//!
//! Number 0 is the default class. Any other class is assigned a permanent number when the store is first
//! opened with it. Numbers are local to a data directory, so snapshots carry class names.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use tricord_model::{Retention, RetentionClass, Tenant};

use crate::{Error, durable};

/// The file that maps class numbers to names.
const FILE: &str = "CLASSES";

/// A retention class that has been assigned a number.
#[derive(Debug)]
struct Class {
    name: String,
    /// The class settings, or `None` if the class is no longer configured and must not have data.
    of: Option<RetentionClass>,
    /// The number of generations that retention has dropped since startup.
    dropped: AtomicU64,
}

/// The retention classes of a store, by number.
#[derive(Debug)]
pub(crate) struct Classes {
    by_number: BTreeMap<u8, Class>,
    retention: Retention,
}

impl Classes {
    /// Reads the class numbers in `dir`, and assigns numbers to new classes. `has_class_data` returns whether
    /// any class other than the default has data.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the file is corrupt, or missing although its numbers are in use. [`Error::Io`]
    /// if I/O fails.
    pub(crate) fn open(
        dir: &Path,
        retention: &Retention,
        in_use: impl FnOnce() -> Result<bool, Error>,
    ) -> Result<Self, Error> {
        let path = dir.join(FILE);
        let mut names = match std::fs::read(&path) {
            Ok(bytes) => parse(&bytes).ok_or_else(|| {
                let path = path.display();
                Error::corrupt(format!("{path} does not say which retention class has which number"))
            })?,
            // Reassigning the numbers could attribute data to the wrong class and drop it too early.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound && in_use()? => {
                return Err(Error::corrupt(format!(
                    "{} is missing, and there is data of other retention classes than the default one: restore the file, \
                     or give this node a new data directory so that its shards are copied again",
                    path.display()
                )));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => BTreeMap::new(),
            Err(error) => return Err(Error::io("read", &path, &error)),
        };
        let known = names.len();
        for class in retention.classes().iter().skip(1) {
            if names.values().any(|name| *name == class.name) {
                continue;
            }
            let number = names.keys().last().copied().unwrap_or(0).checked_add(1);
            let number =
                number.ok_or_else(|| Error::Invalid("there were too many retention classes".to_owned()))?;
            names.insert(number, class.name.clone());
        }
        if names.len() > known {
            durable::replace(dir, FILE, encode(&names).as_bytes())?;
        }
        names.insert(0, RetentionClass::DEFAULT.to_owned());
        let class = |(number, name): (u8, String)| {
            let of = retention.classes().iter().find(|class| class.name == name).cloned();
            (number, Class { name, of, dropped: AtomicU64::new(0) })
        };
        Ok(Self { by_number: names.into_iter().map(class).collect(), retention: retention.clone() })
    }

    /// Returns the number of a tenant's class.
    pub(crate) fn of(&self, tenant: &Tenant) -> u8 {
        self.number(&self.retention.of(tenant).name).unwrap_or(0)
    }

    /// Returns the number of a configured class.
    pub(crate) fn number(&self, name: &str) -> Option<u8> {
        let mut classes = self.by_number.iter();
        classes.find(|(_, class)| class.name == name && class.of.is_some()).map(|(number, _)| *number)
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
    pub(crate) fn keep_ms(&self, number: u8) -> Option<i64> {
        self.by_number.get(&number)?.of.as_ref()?.keep_ms
    }

    /// Returns whether class `first` retains data at least as long as class `second`.
    pub(crate) fn keeps_as_long(&self, one: u8, other: u8) -> bool {
        match (self.keep_ms(one), self.keep_ms(other)) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(one), Some(other)) => one >= other,
        }
    }

    /// Checks that a class with data on disk is still configured.
    pub(crate) fn check(&self, number: u8) -> Result<(), Error> {
        match self.by_number.get(&number) {
            Some(Class { of: Some(_), .. }) => Ok(()),
            Some(Class { name, .. }) => Err(Error::Invalid(format!(
                "retention class {name:?} has data on this node, but retention_classes lacks it: put it back; it can \
                 go when no tenant is in it and its data is past"
            ))),
            None => Err(Error::corrupt(format!(
                "there is data of retention class number {number}, but {FILE} does not name it"
            ))),
        }
    }

    /// Adds to a class's count of dropped generations.
    pub(crate) fn dropped(&self, number: u8, count: u64) {
        if let Some(class) = self.by_number.get(&number) {
            class.dropped.fetch_add(count, Ordering::Relaxed);
        }
    }

    /// Returns the number of generations of a class that were dropped since startup.
    pub(crate) fn dropped_of(&self, number: u8) -> u64 {
        self.by_number.get(&number).map_or(0, |class| class.dropped.load(Ordering::Relaxed))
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

    fn retention(classes: &[(&str, &str)]) -> Retention {
        let classes =
            classes.iter().map(|(name, keep)| ((*name).to_owned(), keep.parse().unwrap())).collect();
        let named = "long".to_owned();
        let settings = RetentionSettings { classes, named, ..RetentionSettings::default() };
        Retention::read(HumanDuration::from_days(30), &settings).unwrap()
    }

    #[test]
    fn a_class_keeps_its_number() {
        let dir = tempfile::tempdir().unwrap();
        let open =
            |classes: &[(&str, &str)]| Classes::open(dir.path(), &retention(classes), || Ok(false)).unwrap();
        let first = open(&[("long", "400d"), ("short", "3d")]);
        assert_eq!(
            (first.number("default"), first.number("long"), first.number("short")),
            (Some(0), Some(1), Some(2))
        );
        assert_eq!((first.of(&Tenant::default()), first.of(&Tenant::new("a").unwrap())), (0, 1));
        assert!(first.keeps_as_long(1, 0) && first.keeps_as_long(0, 2) && !first.keeps_as_long(2, 1));
        let second = open(&[("all", "0"), ("long", "1y")]);
        assert_eq!(
            (second.number("all"), second.number("long"), second.number("short")),
            (Some(3), Some(1), None)
        );
        assert!(second.keeps_as_long(3, 1) && !second.keeps_as_long(1, 3));
        assert_eq!((second.name(2), second.numbers().collect::<Vec<_>>()), (Some("short"), vec![0, 1, 2, 3]));
        assert!(second.check(1).is_ok());
        assert!(matches!(second.check(2), Err(Error::Invalid(text)) if text.contains("\"short\"")));
        assert!(matches!(second.check(9), Err(Error::Corrupt(_))));
    }

    #[test]
    fn any_damage_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let retention = retention(&[("long", "400d"), ("short", "3d")]);
        let open = || Classes::open(dir.path(), &retention, || Ok(false));
        open().unwrap();
        let path = dir.path().join(FILE);
        let bytes = std::fs::read(&path).unwrap();
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            for damaged in [&damaged[..], &bytes[..at]] {
                std::fs::write(&path, damaged).unwrap();
                assert!(matches!(open(), Err(Error::Corrupt(_))), "at {at}");
            }
        }
    }
}

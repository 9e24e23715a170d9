//! Decodes the journal export format. An entry is a list of fields. A text field is `KEY=value`; a binary
//! field is `KEY`, a newline, the length and the bytes.
//!
//! An upload may contain an entire journal, so a [`JournalReader`] parses it incrementally and buffers
//! complete entries until the caller takes them.
//!
//! The reader groups entries into batches with content-defined boundaries. A shard detects a retry only if it
//! receives the same batch again, so the boundaries must not depend on how the bytes arrive or on where in
//! the journal an upload starts.

use std::collections::VecDeque;

use xxhash_rust::xxh3::xxh3_64;

use super::{Fields, Recorder, Stream, Text, syslog};
use crate::error::Error;

/// Longer field values are truncated. A field may contain the core dump of a crashed process.
const MAX_VALUE_BYTES: usize = 256 << 10;
/// Maximum size of an entry. Fields that would exceed it are dropped.
const MAX_ENTRY_BYTES: usize = 1 << 20;
const MAX_NAME_BYTES: usize = 256;
/// Average size of a batch.
const TARGET_BATCH_BYTES: u64 = 512 << 10;
/// A batch always ends with the entry that makes it reach this size.
pub(crate) const MAX_BATCH_BYTES: usize = 2 << 20;
/// The field that identifies an entry within its journal.
const CURSOR: &str = "__CURSOR";
/// Fields that do not become metadata: stream labels, timestamps and the entry's position in its journal.
const LEFT_OUT: [&str; 7] = [
    "_HOSTNAME",
    "_SYSTEMD_UNIT",
    CURSOR,
    "__MONOTONIC_TIMESTAMP",
    "__REALTIME_TIMESTAMP",
    "__SEQNUM",
    "__SEQNUM_ID",
];

/// Splits an upload into entries. Each entry is buffered as a sequence of length-prefixed names and values,
/// terminated by an empty name.
#[derive(Debug, Default)]
pub struct Reader {
    state: State,
    name: Vec<u8>,
    value: Vec<u8>,
    /// The entry that is being read.
    entry: Vec<u8>,
    /// True if `entry` has a cursor field.
    has_cursor: bool,
    /// Number of entries completed so far.
    position: u64,
    /// Complete entries of the batch that is still open.
    complete: Vec<u8>,
    /// Closed batches, oldest first.
    batches: VecDeque<Vec<u8>>,
}

/// The part of a field that the next input byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Name,
    /// A value that ends at the next newline.
    Text,
    /// The little-endian length of a binary value: the number of bytes read so far, and their value.
    Length(u8, u64),
    /// A binary value, with the number of bytes remaining.
    Bytes(u64),
    /// The newline after a binary value.
    Newline,
}

impl Reader {
    /// Parses the next bytes of the upload.
    ///
    /// # Errors
    /// [`Error::Invalid`] if they are not in the journal export format.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while let Some(first) = bytes.first() {
            let taken = match self.state {
                State::Name => self.name(bytes)?,
                State::Text => {
                    let end = memchr::memchr(b'\n', bytes);
                    self.keep(&bytes[..end.unwrap_or(bytes.len())]);
                    if end.is_some() {
                        self.end_field();
                    }
                    end.map_or(bytes.len(), |end| end + 1)
                }
                State::Length(read, length) => {
                    let length = length | u64::from(*first) << (8 * u32::from(read));
                    self.state =
                        if read == 7 { State::Bytes(length) } else { State::Length(read + 1, length) };
                    1
                }
                State::Bytes(left) => {
                    let here = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
                    self.keep(&bytes[..here]);
                    let left = left - here as u64;
                    self.state = if left == 0 { State::Newline } else { State::Bytes(left) };
                    here
                }
                State::Newline if *first == b'\n' => {
                    self.end_field();
                    1
                }
                State::Newline => return Err(wrong("a value is longer than it says")),
            };
            bytes = &bytes[taken..];
        }
        Ok(())
    }

    /// Reads part of a field name, or the empty line that ends an entry. Returns the number of bytes
    /// consumed.
    fn name(&mut self, bytes: &[u8]) -> Result<usize, Error> {
        let end = memchr::memchr2(b'\n', b'=', bytes);
        let name = &bytes[..end.unwrap_or(bytes.len())];
        if self.name.len() + name.len() > MAX_NAME_BYTES {
            return Err(wrong("a field's name is too long"));
        }
        self.name.extend_from_slice(name);
        match end.map(|end| bytes[end]) {
            Some(b'=') => self.state = State::Text,
            Some(_) if self.name.is_empty() => self.end_entry(),
            Some(_) => self.state = State::Length(0, 0),
            None => {}
        }
        Ok(end.map_or(bytes.len(), |end| end + 1))
    }

    fn keep(&mut self, value: &[u8]) {
        let room = MAX_VALUE_BYTES.saturating_sub(self.value.len());
        self.value.extend_from_slice(&value[..value.len().min(room)]);
    }

    fn end_field(&mut self) {
        self.state = State::Name;
        if !self.name.is_empty() && self.entry.len() + self.name.len() + self.value.len() <= MAX_ENTRY_BYTES {
            self.has_cursor |= self.name == CURSOR.as_bytes();
            push_field(&mut self.entry, &self.name, &self.value);
        }
        self.name.clear();
        self.value.clear();
    }

    fn end_entry(&mut self) {
        if self.entry.is_empty() {
            return;
        }
        if !std::mem::take(&mut self.has_cursor) {
            // Without a cursor, two batches of equal entries would look like a retry.
            push_field(&mut self.entry, CURSOR.as_bytes(), &self.position.to_le_bytes());
        }
        self.position += 1;
        // The probability that an entry ends its batch is proportional to its size.
        let is_boundary = xxh3_64(&self.entry) % TARGET_BATCH_BYTES < self.entry.len() as u64;
        self.complete.append(&mut self.entry);
        self.complete.extend_from_slice(&[0; 4]);
        if is_boundary || self.complete.len() >= MAX_BATCH_BYTES {
            self.batches.push_back(std::mem::take(&mut self.complete));
        }
    }

    /// Removes and returns the oldest closed batch, for [`decode`].
    pub fn take_batch(&mut self) -> Option<Vec<u8>> {
        self.batches.pop_front()
    }

    /// Removes and returns all complete entries regardless of batch boundaries, for [`decode`].
    pub fn take(&mut self) -> Vec<u8> {
        self.batches.push_back(std::mem::take(&mut self.complete));
        self.batches.drain(..).flatten().collect()
    }

    /// Ends the upload. The last entry does not need a trailing empty line.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the upload ends inside a field.
    pub fn finish(&mut self) -> Result<(), Error> {
        if self.state != State::Name || !self.name.is_empty() {
            return Err(wrong("it ends within a field"));
        }
        self.end_entry();
        Ok(())
    }
}

/// Appends a field to an entry: the name and the value, each prefixed with its length.
fn push_field(entry: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    for part in [name, value] {
        entry.extend_from_slice(&(part.len() as u32).to_le_bytes());
        entry.extend_from_slice(part);
    }
}

fn wrong(what: &str) -> Error {
    Error::Invalid(format!("body is no export of a journal: {what}"))
}

/// Splits a length-prefixed byte string off the front of `rest`.
fn part<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, behind) = rest.split_first_chunk::<4>()?;
    let (part, behind) = behind.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = behind;
    Some(part)
}

/// Decodes the entries that a [`JournalReader`] buffered.
///
/// # Errors
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(entries: &[u8], out: &mut Recorder<'_>) -> Result<(), Error> {
    let mut rest = entries;
    let mut fields = Fields::default();
    while !rest.is_empty() {
        fields.clear();
        let mut entry = Entry::default();
        while let Some(name) = part(&mut rest).filter(|name| !name.is_empty()) {
            let Some(value) = part(&mut rest) else { break };
            // Valid names consist of uppercase letters, digits and underscores.
            if let Ok(name) = std::str::from_utf8(name) {
                entry.field(name, value, &mut fields);
            }
        }
        entry.record(&fields, out)?;
    }
    Ok(())
}

/// The fields that determine an entry's stream, timestamp, level and line.
#[derive(Default)]
struct Entry<'a> {
    host: &'a str,
    unit: &'a str,
    identifier: &'a str,
    time_us: Option<i64>,
    priority: Option<u8>,
    message: Option<Text<'a>>,
}

impl<'a> Entry<'a> {
    fn field(&mut self, name: &'a str, value: &'a [u8], fields: &mut Fields<'a>) {
        let plain = std::str::from_utf8(value).ok();
        match (name, plain) {
            ("_HOSTNAME", Some(host)) => self.host = host,
            ("_SYSTEMD_UNIT", Some(unit)) => self.unit = unit,
            ("__REALTIME_TIMESTAMP", Some(time)) => self.time_us = time.parse().ok(),
            ("PRIORITY", Some(priority)) => self.priority = priority.parse().ok(),
            ("SYSLOG_IDENTIFIER", Some(identifier)) => self.identifier = identifier,
            _ => {}
        }
        if LEFT_OUT.contains(&name) {
            return;
        }
        let value = match plain {
            Some(value) => Text::Sent(value),
            None => fields.make(|out| out.push_str(&String::from_utf8_lossy(value))),
        };
        if name == "MESSAGE" {
            self.message = Some(value);
        } else {
            let name = fields.name(name);
            fields.push(name, value);
        }
    }

    fn record(&self, fields: &Fields<'a>, out: &mut Recorder<'_>) -> Result<(), Error> {
        let service = if self.unit.is_empty() { self.identifier } else { self.unit };
        let service = service.strip_suffix(".service").unwrap_or(service);
        let mut labels = vec![("_HOSTNAME", self.host), ("_SYSTEMD_UNIT", self.unit)];
        if !service.is_empty() {
            labels.push((super::SERVICE_NAME, service));
        }
        let stream = Stream::new(labels).map_err(Error::Invalid)?;
        let time_ns = self.time_us.and_then(|time| time.checked_mul(1000)).unwrap_or(out.now_ns);
        let line = self.message.map_or("", |message| fields.get(message));
        let level = self.priority.map(|priority| (super::LEVEL, syslog::level(priority)));
        out.record(&stream, time_ns, line, level.as_slice(), fields)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::ops::Range;

    use super::*;

    fn journal(cursors: Range<usize>) -> String {
        cursors.map(|cursor| format!("__CURSOR=i={cursor}\nMESSAGE={}\n\n", "x".repeat(1000))).collect()
    }

    /// Returns the hashes of the closed batches of an upload that arrives `step` bytes at a time.
    fn batch_hashes(upload: &str, step: usize) -> Vec<u64> {
        let (mut reader, mut hashes) = (Reader::default(), Vec::new());
        for bytes in upload.as_bytes().chunks(step) {
            reader.feed(bytes).unwrap();
            hashes.extend(std::iter::from_fn(|| reader.take_batch()).map(|batch| xxh3_64(&batch)));
        }
        hashes
    }

    #[test]
    fn batch_boundaries_depend_only_on_content() {
        let upload = journal(0..8000);
        let expected = batch_hashes(&upload, usize::MAX);
        assert!(expected.len() > 4, "{expected:?}");
        for step in [999, 16 << 10] {
            assert_eq!(batch_hashes(&upload, step), expected, "{step}");
        }
        let grown = batch_hashes(&journal(0..9000), usize::MAX);
        assert!(grown.starts_with(&expected));
        let vacuumed = batch_hashes(&journal(3..8000), usize::MAX);
        assert!(vacuumed.ends_with(&expected[2..]));
    }

    #[test]
    fn equal_entries_without_cursors_form_distinct_batches() {
        let hashes = batch_hashes(&format!("MESSAGE={}\n\n", "x".repeat(1000)).repeat(8000), usize::MAX);
        assert!(hashes.len() > 2, "{hashes:?}");
        assert_eq!(hashes.iter().collect::<HashSet<_>>().len(), hashes.len());
    }
}

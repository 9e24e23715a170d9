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

use tricord_model::logs::level::from_syslog_severity;
use xxhash_rust::xxh3::xxh3_64;

use super::{FieldText, LogStream, RecordCollector, RecordFields};
use crate::error::Error;

/// Longer field values are truncated. A field may contain the core dump of a crashed process.
const MAX_VALUE_BYTES: usize = 256 << 10;
/// Maximum size of an entry. Fields that would exceed it are dropped.
const MAX_ENTRY_BYTES: usize = 1 << 20;
const MAX_NAME_BYTES: usize = 256;
/// Average size of a batch.
const TARGET_BATCH_BYTES: u64 = 512 << 10;
/// A batch always ends with the entry that makes it reach this size.
pub const MAX_BATCH_BYTES: usize = 2 << 20;
/// The field that identifies an entry within its journal.
const CURSOR_FIELD: &str = "__CURSOR";
/// Fields that do not become metadata: stream labels, timestamps and the entry's position in its journal.
const IGNORED_FIELDS: [&str; 7] = [
    "_HOSTNAME",
    "_SYSTEMD_UNIT",
    CURSOR_FIELD,
    "__MONOTONIC_TIMESTAMP",
    "__REALTIME_TIMESTAMP",
    "__SEQNUM",
    "__SEQNUM_ID",
];

/// Splits an upload into entries. Each entry is buffered as a sequence of length-prefixed names and values,
/// terminated by an empty name.
#[derive(Debug, Default)]
pub struct JournalReader {
    state: ParserState,
    name: Vec<u8>,
    value: Vec<u8>,
    /// The entry that is being read.
    entry: Vec<u8>,
    /// True if `entry` has a cursor field.
    has_cursor: bool,
    /// Number of entries completed so far.
    position: u64,
    /// Complete entries of the batch that is still open.
    open_batch: Vec<u8>,
    /// Closed batches, oldest first.
    batches: VecDeque<Vec<u8>>,
}

/// The part of a field that the next input byte belongs to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ParserState {
    #[default]
    Name,
    /// A value that ends at the next newline.
    TextValue,
    /// The little-endian length of a binary value: the number of bytes read so far, and their value.
    BinaryLength(u8, u64),
    /// A binary value, with the number of bytes remaining.
    BinaryValue(u64),
    /// The newline after a binary value.
    Newline,
}

impl JournalReader {
    /// Parses the next bytes of the upload.
    ///
    /// # Errors
    /// [`Error::Invalid`] if they are not in the journal export format.
    pub fn feed(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while let Some(first) = bytes.first() {
            let consumed = match self.state {
                ParserState::Name => self.read_name(bytes)?,
                ParserState::TextValue => {
                    let end = memchr::memchr(b'\n', bytes);
                    self.append_value(&bytes[..end.unwrap_or(bytes.len())]);
                    if end.is_some() {
                        self.end_field();
                    }
                    end.map_or(bytes.len(), |end| end + 1)
                }
                ParserState::BinaryLength(read, length) => {
                    let length = length | u64::from(*first) << (8 * u32::from(read));
                    self.state = if read == 7 {
                        ParserState::BinaryValue(length)
                    } else {
                        ParserState::BinaryLength(read + 1, length)
                    };
                    1
                }
                ParserState::BinaryValue(remaining) => {
                    let available = usize::try_from(remaining).unwrap_or(usize::MAX).min(bytes.len());
                    self.append_value(&bytes[..available]);
                    let remaining = remaining - available as u64;
                    self.state = if remaining == 0 {
                        ParserState::Newline
                    } else {
                        ParserState::BinaryValue(remaining)
                    };
                    available
                }
                ParserState::Newline if *first == b'\n' => {
                    self.end_field();
                    1
                }
                ParserState::Newline => {
                    return Err(invalid_export("binary value is longer than its declared length"));
                }
            };

            bytes = &bytes[consumed..];
        }
        Ok(())
    }

    /// Reads part of a field name, or the empty line that ends an entry. Returns the number of bytes
    /// consumed.
    fn read_name(&mut self, bytes: &[u8]) -> Result<usize, Error> {
        let end = memchr::memchr2(b'\n', b'=', bytes);
        let name = &bytes[..end.unwrap_or(bytes.len())];
        if self.name.len() + name.len() > MAX_NAME_BYTES {
            return Err(invalid_export(&format!("field name exceeds the limit of {MAX_NAME_BYTES} bytes")));
        }
        self.name.extend_from_slice(name);
        match end.map(|end| bytes[end]) {
            Some(b'=') => self.state = ParserState::TextValue,
            Some(_) if self.name.is_empty() => self.end_entry(),
            Some(_) => self.state = ParserState::BinaryLength(0, 0),
            None => {}
        }
        Ok(end.map_or(bytes.len(), |end| end + 1))
    }

    fn append_value(&mut self, value: &[u8]) {
        let capacity = MAX_VALUE_BYTES.saturating_sub(self.value.len());
        self.value.extend_from_slice(&value[..value.len().min(capacity)]);
    }

    fn end_field(&mut self) {
        self.state = ParserState::Name;
        if !self.name.is_empty() && self.entry.len() + self.name.len() + self.value.len() <= MAX_ENTRY_BYTES {
            self.has_cursor |= self.name == CURSOR_FIELD.as_bytes();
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
            push_field(&mut self.entry, CURSOR_FIELD.as_bytes(), &self.position.to_le_bytes());
        }
        self.position += 1;
        // The probability that an entry ends its batch is proportional to its size.
        let is_boundary = xxh3_64(&self.entry) % TARGET_BATCH_BYTES < self.entry.len() as u64;
        self.open_batch.append(&mut self.entry);
        self.open_batch.extend_from_slice(&[0; 4]);
        if is_boundary || self.open_batch.len() >= MAX_BATCH_BYTES {
            self.batches.push_back(std::mem::take(&mut self.open_batch));
        }
    }

    /// Removes and returns the oldest closed batch, for [`decode`].
    pub fn take_batch(&mut self) -> Option<Vec<u8>> {
        self.batches.pop_front()
    }

    /// Removes and returns all complete entries regardless of batch boundaries, for [`decode`].
    pub fn take_all(&mut self) -> Vec<u8> {
        self.batches.push_back(std::mem::take(&mut self.open_batch));
        self.batches.drain(..).flatten().collect()
    }

    /// Ends the upload. The last entry does not need a trailing empty line.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the upload ends inside a field.
    pub fn finish(&mut self) -> Result<(), Error> {
        if self.state != ParserState::Name || !self.name.is_empty() {
            return Err(invalid_export("input ends inside a field"));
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

fn invalid_export(reason: &str) -> Error {
    Error::Invalid(format!("body is not a valid journal export: {reason}"))
}

/// Splits a length-prefixed byte string off the front of `rest`.
fn split_length_prefixed<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (len, tail) = rest.split_first_chunk::<4>()?;
    let (part, tail) = tail.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    *rest = tail;
    Some(part)
}

/// Decodes the entries that a [`JournalReader`] buffered.
///
/// # Errors
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(entries: &[u8], collector: &mut RecordCollector<'_>) -> Result<(), Error> {
    let mut rest = entries;
    let mut fields = RecordFields::default();
    while !rest.is_empty() {
        fields.clear();
        let mut entry = JournalEntry::default();
        while let Some(name) = split_length_prefixed(&mut rest).filter(|name| !name.is_empty()) {
            let Some(value) = split_length_prefixed(&mut rest) else { break };
            // Valid names consist of uppercase letters, digits and underscores.
            if let Ok(name) = std::str::from_utf8(name) {
                entry.add_field(name, value, &mut fields);
            }
        }
        entry.emit(&fields, collector)?;
    }
    Ok(())
}

/// The fields that determine an entry's stream, timestamp, level and line.
#[derive(Default)]
struct JournalEntry<'a> {
    host: &'a str,
    unit: &'a str,
    identifier: &'a str,
    time_us: Option<i64>,
    priority: Option<u8>,
    message: Option<FieldText<'a>>,
}

impl<'a> JournalEntry<'a> {
    fn add_field(&mut self, name: &'a str, value: &'a [u8], fields: &mut RecordFields<'a>) {
        let utf8_value = std::str::from_utf8(value).ok();
        match (name, utf8_value) {
            ("_HOSTNAME", Some(host)) => self.host = host,
            ("_SYSTEMD_UNIT", Some(unit)) => self.unit = unit,
            ("__REALTIME_TIMESTAMP", Some(time)) => self.time_us = time.parse().ok(),
            ("PRIORITY", Some(priority)) => self.priority = priority.parse().ok(),
            ("SYSLOG_IDENTIFIER", Some(identifier)) => self.identifier = identifier,
            _ => {}
        }

        if IGNORED_FIELDS.contains(&name) {
            return;
        }

        let value = match utf8_value {
            Some(value) => FieldText::Borrowed(value),
            None => fields.write_text(|out| out.push_str(&String::from_utf8_lossy(value))),
        };
        if name == "MESSAGE" {
            self.message = Some(value);
        } else {
            let name = fields.sanitize_name(name);
            fields.push(name, value);
        }
    }

    fn emit(&self, fields: &RecordFields<'a>, collector: &mut RecordCollector<'_>) -> Result<(), Error> {
        let service = if self.unit.is_empty() { self.identifier } else { self.unit };
        let service = service.strip_suffix(".service").unwrap_or(service);
        let mut labels = vec![("_HOSTNAME", self.host), ("_SYSTEMD_UNIT", self.unit)];
        if !service.is_empty() {
            labels.push((super::SERVICE_NAME, service));
        }
        let stream = LogStream::new(labels).map_err(Error::Invalid)?;
        let time_ns = self.time_us.and_then(|time| time.checked_mul(1000)).unwrap_or(collector.now_ns);
        let line = self.message.map_or("", |message| fields.get(message));
        let level = self.priority.and_then(from_syslog_severity).map(|level| (super::LEVEL_FIELD, level));
        collector.push_record(&stream, time_ns, line, level.as_slice(), fields)?;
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
        let (mut reader, mut hashes) = (JournalReader::default(), Vec::new());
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

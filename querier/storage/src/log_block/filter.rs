//! A Bloom filter over the [n-grams](super::ngrams) of a log block, with two bits per n-gram.
//!
//! Layout: the version, the base-2 logarithm of the number of bits (`power`), four bytes of XXH3 over the
//! bits, and the bits.
//!
//! In version `2`, an n-gram of a hex ID sets only its first bit. Trace IDs and UUIDs often contribute most
//! n-grams of a block, and a search for one tests several n-grams, so its false positive rate stays low.
//!
//! Version `3` also indexes [whole values](super::whole_values), and has a byte of flags after the version. The flags
//! state whether hex IDs set one bit, and for which parsers the filter has all values.
//!
//! The writer picks the smallest size at which at most 20% of the bits are set, or 40% for version `1` from
//! 8 KiB. It uses version `2` only if that is smaller. A bit position is the low bits of a hash, so
//! concatenating a filter with itself gives a valid larger filter for the same n-grams. Filters of different
//! blocks can therefore be expanded to a common size.

use std::collections::HashSet;

use memchr::memchr3;
use tricord_logql::pipeline::fields::LineFormat;
use tricord_model::codec::Reader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::field_templates::BlockFields;
use super::ngrams::{CaseMode, NgramHasher, is_run_separator};
use super::templates::BlockTemplates;
use super::tokenizer::PLACEHOLDER;
use super::whole_values;
use super::writer::BlockRow;
use crate::Error;
use crate::event_columns::read_version;

const VERSION: u8 = 1;
/// The version in which the n-grams of hex IDs set one bit.
const SPARSE_IDS_VERSION: u8 = 2;
/// The version that indexes whole values, and has flags.
const WHOLE_VALUES_VERSION: u8 = 3;
const SPARSE_IDS_FLAG: u8 = 1;
/// The base-2 logarithm of the maximum number of bits. Filters have between 32 bytes and 64 KiB.
const MAX_POWER: u8 = 19;
const MIN_POWER: u8 = 8;
/// Filters with fewer 64-bit words than this use little space, so they get a lower fill ratio, which reduces
/// false positives.
const SMALL_FILTER_WORDS: usize = 1 << 10;
/// The right shift of a hash that yields its second bit position.
const SECOND_PROBE_SHIFT: u32 = 32;
/// A byte of text adds at most one n-gram, so this many bits per byte are at most 20% full.
const MAX_BITS_PER_BYTE: usize = 10;
/// The maximum number of slots in the builder's cache of recent runs.
const RUN_CACHE_SLOTS: usize = 4096;
/// Longer strings are split into segments, and each distinct segment is hashed once.
const MAX_UNSPLIT_BYTES: usize = 256;
/// A segment ends at the first closing bracket after this many bytes.
const MIN_SEGMENT_BYTES: usize = 32;

/// The n-gram hashes of a search string, for testing against a [`BloomFilter`].
#[derive(Clone, Debug)]
pub struct FilterProbe {
    /// Each hash, and whether its n-gram is part of a hex ID.
    hashes: Vec<(u64, bool)>,
    /// The flags without which a filter does not have the hashes.
    required_flags: u8,
}

/// Returns the flag of a filter that has all whole values that the parser of a format can extract.
fn complete_values_flag(format: LineFormat) -> u8 {
    match format {
        LineFormat::Json => 2,
        LineFormat::Logfmt => 4,
    }
}

impl FilterProbe {
    /// Hashes a search string. With `ignore_case`, the probe is valid for a case-insensitive search, as with
    /// `(?i)`.
    #[must_use]
    pub fn new(text: &str, ignore_case: bool) -> Self {
        let mut hashes = Vec::new();
        let case_mode = if ignore_case { CaseMode::IgnoreCase } else { CaseMode::Exact };
        NgramHasher::new(case_mode, 1).for_each_hash(text, |hash, is_id| hashes.push((hash, is_id)));
        hashes.sort_unstable();
        hashes.dedup();
        Self { hashes, required_flags: 0 }
    }

    /// Returns a probe for the entire value of a metadata entry, or of a label that the parser of `format` extracts.
    /// Returns `None` if filters do not index the value.
    #[must_use]
    pub fn for_whole_value(value: &str, format: LineFormat) -> Option<Self> {
        let hash = whole_values::hash_value(value)?;
        Some(Self { hashes: vec![(hash, false)], required_flags: complete_values_flag(format) })
    }

    /// Returns whether the string has no n-grams, for example because it is too short, so that no filter can
    /// rule it out.
    #[must_use]
    pub fn matches_every_filter(&self) -> bool {
        self.hashes.is_empty()
    }
}

fn bit_positions(hash: u64, power: u8) -> [usize; 2] {
    let mask = (1u64 << power) - 1;
    [hash & mask, hash >> SECOND_PROBE_SHIFT & mask].map(|position| position as usize)
}

/// `stored_flags` is 0 before version `3`.
fn checksum(stored_flags: u8, power: u8, bits: &[u8]) -> [u8; 4] {
    (xxh3_64_with_seed(bits, u64::from(stored_flags) << 8 | u64::from(power)) as u32).to_le_bytes()
}

/// The Bloom filter of a log block.
#[derive(Clone, Copy, Debug)]
pub struct BloomFilter<'a> {
    has_sparse_ids: bool,
    stored_flags: u8,
    power: u8,
    bits: &'a [u8],
}

impl<'a> BloomFilter<'a> {
    /// Parses a filter and verifies its checksum.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the filter is corrupt or has an unknown version.
    pub fn read(bytes: &'a [u8]) -> Result<Self, Error> {
        let (filter, expected) = Self::parse(bytes)?;
        if checksum(filter.stored_flags, filter.power, filter.bits) == expected {
            Ok(filter)
        } else {
            Err(Error::corrupt("log block filter has a checksum mismatch"))
        }
    }

    /// Like [`BloomFilter::read`], but skips the checksum. RocksDB has already verified the bytes when it
    /// read them from disk.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the version or size is invalid.
    pub fn read_unverified(bytes: &'a [u8]) -> Result<Self, Error> {
        Self::parse(bytes).map(|(filter, _)| filter)
    }

    fn parse(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), Error> {
        let input = &mut Reader::new(bytes);
        let version = read_version(input, WHOLE_VALUES_VERSION)?;
        let stored_flags = if version == WHOLE_VALUES_VERSION { input.u8()? } else { 0 };
        let has_sparse_ids = version == SPARSE_IDS_VERSION || stored_flags & SPARSE_IDS_FLAG != 0;

        let power = input.u8()?;
        let expected = input.raw(4)?;
        let bits = input.rest();
        if (MIN_POWER..=MAX_POWER).contains(&power) && bits.len() == 1 << (power - 3) {
            Ok((Self { has_sparse_ids, stored_flags, power, bits }, expected))
        } else {
            Err(Error::corrupt("log block filter has an invalid size"))
        }
    }

    /// Returns whether a line or metadata value in the block may contain the search string. There are no
    /// false negatives.
    #[must_use]
    pub fn may_contain(&self, probe: &FilterProbe) -> bool {
        if probe.required_flags & !self.stored_flags != 0 {
            return true;
        }

        let is_set = |position: usize| self.bits[position / 8] >> (position % 8) & 1 == 1;
        probe.hashes.iter().all(|(hash, is_id)| {
            let [first, second] = bit_positions(*hash, self.power);
            is_set(first) && ((*is_id && self.has_sparse_ids) || is_set(second))
        })
    }
}

/// Builds a filter at the largest size that it may need, and then halves it while the fill ratio allows.
pub(super) struct FilterBuilder<'a> {
    /// The base-2 logarithm of the number of bits.
    power: u8,
    /// The bits that all versions set.
    bits: Vec<u64>,
    /// The second bit of each n-gram of a hex ID.
    id_bits: Vec<u64>,
    ngram_hasher: NgramHasher<'a>,
    /// The segments of long strings that have been hashed.
    segments: HashSet<&'a str, foldhash::fast::RandomState>,
    /// The flags for whole values, or 0 if the filter has none.
    value_flags: u8,
}

impl<'a> FilterBuilder<'a> {
    /// Creates a builder for at most `text_bytes` of lines and metadata values.
    pub(super) fn new(text_bytes: usize) -> Self {
        let power = (text_bytes * MAX_BITS_PER_BYTE).next_power_of_two().ilog2() as u8;
        let power = power.clamp(MIN_POWER, MAX_POWER);
        let words = 1 << (power - 6);

        Self {
            power,
            bits: vec![0; words],
            id_bits: vec![0; words],
            ngram_hasher: NgramHasher::new(CaseMode::Exact, RUN_CACHE_SLOTS.min(words)),
            segments: HashSet::default(),
            value_flags: 0,
        }
    }

    /// Adds the whole values of structured lines. Call this before [`FilterBuilder::add_metadata`].
    pub(super) fn add_fields(&mut self, rows: &[BlockRow<'_>], fields: &BlockFields) {
        for format in [LineFormat::Json, LineFormat::Logfmt] {
            let is_complete = fields.has_values()
                && rows.iter().zip(fields.iter()).all(|(row, (line_format, row_fields))| {
                    !whole_values::may_hide_values(format, row.line, line_format, row_fields)
                });
            self.value_flags |= if is_complete { complete_values_flag(format) } else { 0 };
        }

        for (row, (_, row_fields)) in rows.iter().zip(fields.iter()) {
            self.add_whole_values(row_fields.iter().map(|field| &row.line[field.value.clone()]));
        }
    }

    /// Adds the values of a metadata column.
    pub(super) fn add_metadata(&mut self, values: &[&'a str]) {
        self.add_values(values);
        self.add_whole_values(values.iter().copied());
    }

    fn add_whole_values<'v>(&mut self, values: impl Iterator<Item = &'v str>) {
        if self.value_flags == 0 {
            return;
        }

        let hashes = values.filter_map(whole_values::hash_value);
        for position in hashes.flat_map(|hash| bit_positions(hash, self.power)) {
            self.bits[position / 64] |= 1 << (position % 64);
        }
    }

    /// Adds the values of a column.
    pub(super) fn add_values(&mut self, values: &[&'a str]) {
        // Skip consecutive duplicates, which are common: all lines of a request have the same ID, for
        // example.
        let mut previous = "";
        for value in values.iter().copied() {
            if std::mem::replace(&mut previous, value) != value {
                self.add(value);
            }
        }
    }

    /// Adds the constant text of the templates, and the n-grams that span a token and the adjacent text. The
    /// caller must also add the token columns.
    pub(super) fn add_templates(&mut self, rows: &[BlockRow<'a>], templates: &'a BlockTemplates<'_>) {
        let mut placeholders: Vec<Vec<(usize, bool)>> = Vec::with_capacity(templates.templates.len());
        for (text, _) in &templates.templates {
            self.add(text);
            let describe = |(offset, _): (usize, &str)| (offset, may_extend_run(text.as_bytes(), offset));
            placeholders.push(text.match_indices(PLACEHOLDER).map(describe).collect());
        }
        if !placeholders.iter().flatten().any(|(_, extends_run)| *extends_run) {
            return;
        }

        let mut columns: Vec<_> = templates.columns.iter().map(|column| column.tokens.iter()).collect();
        for (row, template) in rows.iter().zip(&templates.row_templates) {
            // No run extends beyond a leaf value, and field templates have their own columns.
            let template = (*template as usize).checked_sub(1);
            let Some(template) = template.filter(|index| *index >= templates.field_template_count) else {
                continue;
            };

            // The end of the previous token in the template and in the line, and of the last hashed range.
            let mut template_end = 0usize;
            let mut token_end = 0usize;
            let mut hashed_end = 0usize;
            for ((offset, extends_run), column) in
                placeholders[template].iter().zip(&templates.templates[template].1)
            {
                let token_start = token_end + (*offset - template_end);
                template_end = *offset + PLACEHOLDER.len_utf8();
                token_end = token_start + columns[*column as usize].next().map_or(0, |token| token.len());

                if *extends_run && token_end > hashed_end {
                    let bytes = row.line.as_bytes();
                    let is_in_run = |byte: u8| !is_run_separator(byte);
                    let before =
                        bytes[..token_start].iter().rev().take_while(|byte| is_in_run(**byte)).count();
                    hashed_end =
                        token_end + bytes[token_end..].iter().take_while(|byte| is_in_run(**byte)).count();
                    self.add(&row.line[token_start - before..hashed_end]);
                }
            }
        }
    }

    fn add(&mut self, mut text: &'a str) {
        if text.len() <= MAX_UNSPLIT_BYTES {
            return self.add_ngrams(text);
        }
        // Long lines are mostly stack traces and serialized objects, whose frames and elements repeat. No
        // n-gram spans a bracket.
        while !text.is_empty() {
            let tail = text.as_bytes().get(MIN_SEGMENT_BYTES..).unwrap_or_default();
            let len =
                memchr3(b')', b']', b'}', tail).map_or(text.len(), |offset| MIN_SEGMENT_BYTES + offset + 1);
            let (segment, rest) = text.split_at(len);
            if self.segments.insert(segment) {
                self.add_ngrams(segment);
            }
            text = rest;
        }
    }

    fn add_ngrams(&mut self, text: &'a str) {
        let power = self.power;
        let bits = &mut self.bits;
        let id_bits = &mut self.id_bits;
        self.ngram_hasher.for_each_hash(text, |hash, is_id| {
            let [first, second] = bit_positions(hash, power);
            bits[first / 64] |= 1 << (first % 64);
            let word = if is_id { &mut id_bits[second / 64] } else { &mut bits[second / 64] };
            *word |= 1 << (second % 64);
        });
    }

    pub(super) fn finish(self, out: &mut Vec<u8>) {
        let Self { bits, id_bits: mut all_bits, value_flags, .. } = self;
        all_bits.iter_mut().zip(&bits).for_each(|(all, word)| *all |= *word);
        let all_bits = shrink(all_bits, |words| if words < SMALL_FILTER_WORDS { 2 } else { 4 });
        let sparse_bits = shrink(bits, |_| 2);
        let (version, words) = if sparse_bits.len() < all_bits.len() {
            (SPARSE_IDS_VERSION, sparse_bits)
        } else {
            (VERSION, all_bits)
        };
        let power = (words.len() * 64).ilog2() as u8;
        let bits: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();

        let mut stored_flags = value_flags;
        if value_flags == 0 {
            out.push(version);
        } else {
            stored_flags |= if version == SPARSE_IDS_VERSION { SPARSE_IDS_FLAG } else { 0 };
            out.extend([WHOLE_VALUES_VERSION, stored_flags]);
        }
        out.push(power);
        out.extend(checksum(stored_flags, power, &bits));
        out.extend(bits);
    }
}

/// Halves a filter while its fill ratio stays within `max_fill_tenths`, which receives the number of words.
fn shrink(mut words: Vec<u64>, max_fill_tenths: fn(usize) -> usize) -> Vec<u64> {
    while words.len() * 64 > 1 << MIN_POWER {
        let len = words.len() / 2;
        let (lower, upper) = words.split_at_mut(len);
        let set_bits: usize =
            lower.iter().zip(upper.iter()).map(|(a, b)| (*a | *b).count_ones() as usize).sum();
        if set_bits * 10 > len * 64 * max_fill_tenths(len) {
            break;
        }
        lower.iter_mut().zip(upper.iter()).for_each(|(a, b)| *a |= *b);
        words.truncate(len);
    }
    words
}

/// Returns whether an n-gram may span the placeholder at `offset` and the adjacent text.
fn may_extend_run(template: &[u8], offset: usize) -> bool {
    let byte_at = |offset: usize| template.get(offset).copied().unwrap_or_default();
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte == PLACEHOLDER as u8;
    let continues_run = |adjacent: u8, next: u8| !adjacent.is_ascii() || (adjacent == b'.' && is_digit(next));
    let previous = byte_at(offset.wrapping_sub(1));
    let second_previous = byte_at(offset.wrapping_sub(2));
    // An escape sequence consists of a backslash and the start of the following token.
    continues_run(byte_at(offset + 1), byte_at(offset + 2))
        || continues_run(previous, second_previous)
        || previous == b'\\'
}

//! A Bloom filter over the [n-grams](super::ngrams) of a log block, with two bits per n-gram.
//!
//! Layout: version `1`, the base-2 logarithm of the number of bits (`power`), four bytes of XXH3 over the
//! bits, and the bits.
//!
//! The writer picks the smallest size at which at most 40% of the bits are set, or 20% below 8 KiB. A bit
//! position is the low bits of a hash, so concatenating a filter with itself gives a valid larger filter for
//! the same n-grams. Filters of different blocks can therefore be expanded to a common size.

use std::collections::HashSet;

use memchr::memchr3;
use tricord_model::codec::Reader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::ngrams::{CaseMode, NgramHasher, is_run_separator};
use super::templates::BlockTemplates;
use super::tokenizer::PLACEHOLDER;
use super::writer::BlockRow;
use crate::Error;
use crate::columns::check_version;

const VERSION: u8 = 1;
/// The base-2 logarithm of the maximum number of bits. Filters have between 32 bytes and 64 KiB.
const MAX_POWER: u8 = 19;
const MIN_POWER: u8 = 8;
/// Filters with fewer 64-bit words than this use little space, so they get a lower fill ratio, which reduces
/// false positives.
const SMALL_FILTER_WORDS: usize = 1 << 10;
/// The right shift of a hash that yields its second bit position.
const SECOND_PROBE_SHIFT: u32 = 32;
/// The number of slots in the builder's cache of recent runs.
const RUN_CACHE_SLOTS: usize = 4096;
/// Longer strings are split into segments, and each distinct segment is hashed once.
const MAX_UNSPLIT_BYTES: usize = 256;
/// A segment ends at the first closing bracket after this many bytes.
const MIN_SEGMENT_BYTES: usize = 32;

/// The n-gram hashes of a search string, for testing against a [`BloomFilter`].
#[derive(Clone, Debug)]
pub struct FilterProbe {
    hashes: Vec<u64>,
}

impl FilterProbe {
    /// Hashes a search string. With `ignore_case`, the probe is valid for a case-insensitive search, as with
    /// `(?i)`.
    #[must_use]
    pub fn new(text: &str, ignore_case: bool) -> Self {
        let (mut hashes, case_mode) =
            (Vec::new(), if ignore_case { CaseMode::IgnoreCase } else { CaseMode::Exact });
        NgramHasher::new(case_mode, 1).for_each_hash(text, |hash| hashes.push(hash));
        hashes.sort_unstable();
        hashes.dedup();
        Self { hashes }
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

fn checksum(power: u8, bits: &[u8]) -> [u8; 4] {
    (xxh3_64_with_seed(bits, u64::from(power)) as u32).to_le_bytes()
}

/// The Bloom filter of a log block.
#[derive(Clone, Copy, Debug)]
pub struct BloomFilter<'a> {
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
        if checksum(filter.power, filter.bits) == expected {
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
        check_version(input, VERSION)?;
        let (power, expected, bits) = (input.u8()?, input.raw(4)?, input.rest());
        if (MIN_POWER..=MAX_POWER).contains(&power) && bits.len() == 1 << (power - 3) {
            Ok((Self { power, bits }, expected))
        } else {
            Err(Error::corrupt("log block filter has an invalid size"))
        }
    }

    /// Returns whether a line or metadata value in the block may contain the search string. There are no
    /// false negatives.
    #[must_use]
    pub fn may_contain(&self, probe: &FilterProbe) -> bool {
        let is_set = |position: usize| self.bits[position / 8] >> (position % 8) & 1 == 1;
        probe.hashes.iter().all(|hash| bit_positions(*hash, self.power).into_iter().all(is_set))
    }
}

/// Builds a filter at the maximum size, and then halves it while the fill ratio allows.
pub(super) struct FilterBuilder<'a> {
    bits: Vec<u64>,
    ngram_hasher: NgramHasher<'a>,
    /// The segments of long strings that have been hashed.
    segments: HashSet<&'a str, foldhash::fast::RandomState>,
}

impl<'a> FilterBuilder<'a> {
    pub(super) fn new() -> Self {
        Self {
            bits: vec![0; 1 << (MAX_POWER - 6)],
            ngram_hasher: NgramHasher::new(CaseMode::Exact, RUN_CACHE_SLOTS),
            segments: HashSet::default(),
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
            let Some(template) = (*template as usize).checked_sub(1) else { continue };
            // The end of the previous token in the template and in the line, and of the last hashed range.
            let (mut template_end, mut token_end, mut hashed_end) = (0usize, 0usize, 0usize);
            for ((offset, extends_run), column) in
                placeholders[template].iter().zip(&templates.templates[template].1)
            {
                let token_start = token_end + (*offset - template_end);
                template_end = *offset + PLACEHOLDER.len_utf8();
                token_end = token_start + columns[*column as usize].next().map_or(0, |token| token.len());
                if *extends_run && token_end > hashed_end {
                    let (bytes, is_in_run) = (row.line.as_bytes(), |byte: u8| !is_run_separator(byte));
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
        let bits = &mut self.bits;
        self.ngram_hasher.for_each_hash(text, |hash| {
            bit_positions(hash, MAX_POWER)
                .into_iter()
                .for_each(|position| bits[position / 64] |= 1 << (position % 64));
        });
    }

    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        let mut power = MAX_POWER;
        while power > MIN_POWER {
            let (lower, upper) = self.bits.split_at(self.bits.len() / 2);
            let half: Vec<u64> = lower.iter().zip(upper).map(|(lower, upper)| lower | upper).collect();
            let set_bits: usize = half.iter().map(|word| word.count_ones() as usize).sum();
            let max_fill_tenths = if half.len() < SMALL_FILTER_WORDS { 2 } else { 4 };
            if set_bits * 10 > half.len() * 64 * max_fill_tenths {
                break;
            }
            (self.bits, power) = (half, power - 1);
        }
        let bits: Vec<u8> = self.bits.iter().flat_map(|word| word.to_le_bytes()).collect();
        out.extend([VERSION, power]);
        out.extend(checksum(power, &bits));
        out.extend(bits);
    }
}

/// Returns whether an n-gram may span the placeholder at `offset` and the adjacent text.
fn may_extend_run(template: &[u8], offset: usize) -> bool {
    let byte_at = |offset: usize| template.get(offset).copied().unwrap_or_default();
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte == PLACEHOLDER as u8;
    let continues_run = |adjacent: u8, next: u8| !adjacent.is_ascii() || (adjacent == b'.' && is_digit(next));
    let (previous, second_previous) = (byte_at(offset.wrapping_sub(1)), byte_at(offset.wrapping_sub(2)));
    // An escape sequence consists of a backslash and the start of the following token.
    continues_run(byte_at(offset + 1), byte_at(offset + 2))
        || continues_run(previous, second_previous)
        || previous == b'\\'
}

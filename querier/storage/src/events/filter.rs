//! A Bloom filter over the [n-grams](super::ngrams) of a log block, with two bits per n-gram.
//!
//! Layout: version `1`, the base-2 logarithm of the number of bits (`power`), four bytes of XXH3 over the
//! bits, and the bits.
//!
//! The writer picks the smallest size at which at most 40% of the bits are set, or 20% below 8 KiB. A bit
//! position is the low bits of a hash, so concatenating a filter with itself gives a valid larger filter for
//! the same n-grams. Filters of different blocks can therefore be expanded to a common size.

use tricord_model::codec::Reader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::grams::{For, Grams};
use super::templates::Templates;
use super::words::MARK;
use super::writer::Row;
use crate::Error;
use crate::columns::check_version;

const VERSION: u8 = 1;
/// The base-2 logarithm of the maximum number of bits. Filters have between 32 bytes and 64 KiB.
const MAX_POWER: u8 = 19;
const MIN_POWER: u8 = 8;
/// Filters with fewer 64-bit words than this use little space, so they get a lower fill ratio, which reduces
/// false positives.
const SMALL_WORDS: usize = 1 << 10;
/// The right shift of a hash that yields its second bit position.
const SHIFT: u32 = 32;

/// The n-gram hashes of a search string, for testing against a [`BloomFilter`].
#[derive(Clone, Debug)]
pub struct Needle {
    hashes: Vec<u64>,
}

impl Needle {
    /// Hashes a search string. With `ignore_case`, the probe is valid for a case-insensitive search, as with
    /// `(?i)`.
    #[must_use]
    pub fn new(text: &str, ignore_case: bool) -> Self {
        let (mut hashes, whom) = (Vec::new(), if ignore_case { For::AnyCase } else { For::Text });
        Grams::new(whom).each(text, |hash| hashes.push(hash));
        hashes.sort_unstable();
        hashes.dedup();
        Self { hashes }
    }

    /// Returns whether the string has no n-grams, for example because it is too short, so that no filter can
    /// rule it out.
    #[must_use]
    pub fn is_everywhere(&self) -> bool {
        self.hashes.is_empty()
    }
}

fn places(hash: u64, power: u8) -> [usize; 2] {
    let mask = (1u64 << power) - 1;
    [hash & mask, hash >> SHIFT & mask].map(|place| place as usize)
}

fn checksum(power: u8, bits: &[u8]) -> [u8; 4] {
    (xxh3_64_with_seed(bits, u64::from(power)) as u32).to_le_bytes()
}

/// The Bloom filter of a log block.
#[derive(Clone, Copy, Debug)]
pub struct Filter<'a> {
    power: u8,
    bits: &'a [u8],
}

impl<'a> Filter<'a> {
    /// Parses a filter and verifies its checksum.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the filter is corrupt or has an unknown version.
    pub fn read(bytes: &'a [u8]) -> Result<Self, Error> {
        let (filter, expected) = Self::parts(bytes)?;
        if checksum(filter.power, filter.bits) == expected {
            Ok(filter)
        } else {
            Err(Error::corrupt("a filter of logs is damaged"))
        }
    }

    /// Like [`BloomFilter::read`], but skips the checksum. RocksDB has already verified the bytes when it
    /// read them from disk.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the version or size is invalid.
    pub fn open(bytes: &'a [u8]) -> Result<Self, Error> {
        Self::parts(bytes).map(|(filter, _)| filter)
    }

    fn parts(bytes: &'a [u8]) -> Result<(Self, &'a [u8]), Error> {
        let input = &mut Reader::new(bytes);
        check_version(input, VERSION)?;
        let (power, expected, bits) = (input.u8()?, input.raw(4)?, input.rest());
        if (MIN_POWER..=MAX_POWER).contains(&power) && bits.len() == 1 << (power - 3) {
            Ok((Self { power, bits }, expected))
        } else {
            Err(Error::corrupt("a filter of logs is damaged"))
        }
    }

    /// Returns whether a line or metadata value in the block may contain the search string. There are no
    /// false negatives.
    #[must_use]
    pub fn may_have(&self, needle: &Needle) -> bool {
        let is_set = |place: usize| self.bits[place / 8] >> (place % 8) & 1 == 1;
        needle.hashes.iter().all(|hash| places(*hash, self.power).into_iter().all(is_set))
    }
}

/// Builds a filter at the maximum size, and then halves it while the fill ratio allows.
pub(super) struct Builder<'a> {
    bits: Vec<u64>,
    grams: Grams<'a>,
}

impl<'a> Builder<'a> {
    pub(super) fn new() -> Self {
        Self { bits: vec![0; 1 << (MAX_POWER - 6)], grams: Grams::new(For::Text) }
    }

    pub(super) fn add(&mut self, text: &'a str) {
        let bits = &mut self.bits;
        self.grams.each(text, |hash| {
            places(hash, MAX_POWER).into_iter().for_each(|place| bits[place / 64] |= 1 << (place % 64));
        });
    }

    pub(super) fn finish(mut self, out: &mut Vec<u8>) {
        let mut power = MAX_POWER;
        while power > MIN_POWER {
            let (lower, upper) = self.bits.split_at(self.bits.len() / 2);
            let half: Vec<u64> = lower.iter().zip(upper).map(|(lower, upper)| lower | upper).collect();
            let set: usize = half.iter().map(|word| word.count_ones() as usize).sum();
            let tenths = if half.len() < SMALL_WORDS { 2 } else { 4 };
            if set * 10 > half.len() * 64 * tenths {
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

/// Appends the filter for `rows`, whose lines have been split into `templates`. The constant text of a
/// template is hashed only once.
pub(super) fn write(rows: &[Row<'_>], found: &Templates<'_>, out: &mut Vec<u8>) {
    let mut filter = Builder::new();
    let is_joined: Vec<bool> = found.templates.iter().map(|(text, _)| joins_words(text)).collect();
    let mut has_words = vec![false; found.columns.len()];
    for ((text, columns), _) in found.templates.iter().zip(&is_joined).filter(|(_, is_joined)| !**is_joined) {
        filter.add(text);
        columns.iter().for_each(|column| has_words[*column as usize] = true);
    }
    for (column, _) in found.columns.iter().zip(has_words).filter(|(_, has_words)| *has_words) {
        // Skip consecutive duplicates, which are common: all lines of a request have the same ID, for
        // example.
        let mut last = "";
        for word in column.words.iter().filter(|word| **word != std::mem::replace(&mut last, word)) {
            filter.add(word);
        }
    }
    let mut last: Vec<&str> = Vec::new();
    for (row, template) in rows.iter().zip(&found.rows) {
        if (*template as usize).checked_sub(1).is_none_or(|template| is_joined[template]) {
            filter.add(row.line);
        }
        last.resize(last.len().max(row.pairs.len()), "");
        for ((_, value), last) in row.pairs.iter().zip(&mut last) {
            if std::mem::replace(last, value) != *value {
                filter.add(value);
            }
        }
    }
    filter.finish(out);
}

/// Returns whether an n-gram may span a placeholder and the adjacent text. If so, the template's lines must
/// be hashed in full.
fn joins_words(template: &str) -> bool {
    let bytes = template.as_bytes();
    let at = |at: usize| bytes.get(at).copied().unwrap_or_default();
    let is_digit = |byte: u8| byte.is_ascii_digit() || byte == MARK as u8;
    let joins = |beside: u8, behind: u8| !beside.is_ascii() || (beside == b'.' && is_digit(behind));
    let mut marks = template.match_indices(MARK);
    marks.any(|(mark, _)| {
        let (before, earlier) = (at(mark.wrapping_sub(1)), at(mark.wrapping_sub(2)));
        // An escape sequence consists of a backslash and the start of the following token.
        joins(at(mark + 1), at(mark + 2)) || joins(before, earlier) || before == b'\\'
    })
}

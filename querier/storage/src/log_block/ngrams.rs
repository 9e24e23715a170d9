//! Extracts and hashes the n-grams that the Bloom filter of a log block indexes.
//!
//! A string is split into runs of letters, digits, `_`, and periods between digits. Non-ASCII bytes count as
//! letters. Every five consecutive bytes of a run form an n-gram. All n-grams that have only ASCII letters
//! and `_` are indexed, because words repeat and so there are few of them. The other n-grams mostly come from
//! numbers and IDs, and are sampled: of every four consecutive n-grams, only the minimizer (the n-gram with
//! the smallest hash) is indexed.
//!
//! Each run of a substring is part of a run of the full string, so the hashes of a substring are a subset of
//! the hashes of the string.
//!
//! The start of a JSON Unicode escape or an ANSI color code has its own hash. If a block has no such hash,
//! its strings contain no such sequences.

use std::hash::BuildHasher;

/// The length of an n-gram in bytes.
const NGRAM_LEN: usize = 5;
/// The number of consecutive n-grams from which one minimizer is selected.
const MINIMIZER_WINDOW: usize = 4;

/// The hash for `\u`, which starts a Unicode escape in JSON.
const ESCAPE_HASH: u64 = mix(1);
/// The hashes for the two characters that start an ANSI color code: ESC and CSI (U+009B).
const COLOR_HASHES: [u64; 2] = [mix(2), mix(3)];

/// Maps each byte that can be part of a run to its lowercase form, and all other bytes to 0.
const CASE_FOLD_TABLE: [u8; 256] = {
    let mut folded = [0u8; 256];
    let mut byte = 0usize;
    while byte < 256 {
        if (byte as u8).is_ascii_alphanumeric() || byte == b'_' as usize || byte >= 0x80 {
            folded[byte] = (byte as u8).to_ascii_lowercase();
        }
        byte += 1;
    }
    folded
};

/// Determines which n-grams of a string are hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CaseMode {
    /// For stored strings and case-sensitive searches.
    Exact,
    /// For case-insensitive searches. N-grams with non-ASCII bytes are skipped, because those bytes differ
    /// between cases.
    IgnoreCase,
}

/// Longer runs rarely repeat, so they are not cached.
const MAX_CACHED_RUN_LEN: usize = 32;

/// Emits the n-gram hashes of strings, possibly with duplicates. Skips recently seen runs, whose hashes it
/// has already emitted.
pub(super) struct NgramHasher<'a> {
    case_mode: CaseMode,
    recent_runs: Vec<&'a [u8]>,
    hasher: foldhash::fast::FixedState,
    run: Vec<u8>,
}

impl<'a> NgramHasher<'a> {
    /// Creates a hasher that remembers up to `cache_slots` runs. `cache_slots` must be a power of two.
    pub(super) fn new(case_mode: CaseMode, cache_slots: usize) -> Self {
        Self {
            case_mode,
            recent_runs: vec![&[]; cache_slots],
            hasher: foldhash::fast::FixedState::default(),
            run: Vec::new(),
        }
    }

    /// Calls `emit` with each hash, and with whether its n-gram looks like part of a hex ID.
    pub(super) fn for_each_hash(&mut self, text: &'a str, mut emit: impl FnMut(u64, bool)) {
        let bytes = text.as_bytes();
        let mut offset = 0;
        while offset < bytes.len() {
            let start = offset;
            while let Some(byte) = bytes.get(offset)
                && (CASE_FOLD_TABLE[usize::from(*byte)] != 0
                    || (*byte == b'.' && is_between_digits(bytes, offset)))
            {
                offset += 1;
            }
            self.hash_run(&bytes[start..offset], &mut emit);

            match bytes.get(offset) {
                Some(0x1b) => emit(COLOR_HASHES[0], false),
                Some(b'\\') if matches!(bytes.get(offset + 1), Some(b'u' | b'U')) => emit(ESCAPE_HASH, false),
                _ => {}
            }
            offset += 1;
        }
    }

    fn hash_run(&mut self, bytes: &'a [u8], emit: &mut impl FnMut(u64, bool)) {
        let is_ascii = bytes.is_ascii();
        if bytes.len() < NGRAM_LEN && is_ascii {
            return;
        }

        if bytes.len() <= MAX_CACHED_RUN_LEN {
            let index = self.hasher.hash_one(bytes) as usize & (self.recent_runs.len() - 1);
            let slot = &mut self.recent_runs[index];
            if *slot == bytes {
                return;
            }
            *slot = bytes;
        }

        if !is_ascii && bytes.windows(2).any(|pair| pair == [0xc2, 0x9b]) {
            emit(COLOR_HASHES[1], false);
        }

        self.run.clear();
        // A period between digits maps to 0 in the table, and `max` restores it.
        self.run.extend(bytes.iter().map(|byte| CASE_FOLD_TABLE[usize::from(*byte)].max(b'.')));
        if !is_ascii {
            fold_unicode_letters(&mut self.run);
        }
        hash_folded_run(&self.run, self.case_mode, emit);
    }
}

/// Returns whether `byte` ends a run regardless of its neighbors, and does not start an escape sequence.
pub(super) fn is_run_separator(byte: u8) -> bool {
    CASE_FOLD_TABLE[usize::from(byte)] == 0 && !matches!(byte, b'.' | b'\\')
}

fn is_between_digits(bytes: &[u8], offset: usize) -> bool {
    let is_digit = |offset: usize| bytes.get(offset).is_some_and(u8::is_ascii_digit);
    offset > 0 && is_digit(offset - 1) && is_digit(offset + 1)
}

fn hash_folded_run(run: &[u8], case_mode: CaseMode, emit: &mut impl FnMut(u64, bool)) {
    let mut ngram = 0u64;
    let mut hashes = [u64::MAX; MINIMIZER_WINDOW];
    // The lengths of two suffixes of the bytes read so far: the longest one with only ASCII letters and `_`,
    // and the longest one with only ASCII characters.
    let mut letter_count = 0usize;
    let mut ascii_count = 0usize;
    let mut last_minimizer = 0;

    for (offset, byte) in run.iter().enumerate() {
        ngram = (ngram << 8 | u64::from(*byte)) & 0xff_ffff_ffff;
        ascii_count = if byte.is_ascii() { ascii_count + 1 } else { 0 };
        letter_count = if byte.is_ascii_lowercase() || *byte == b'_' { letter_count + 1 } else { 0 };
        if offset + 1 < NGRAM_LEN {
            continue;
        }

        let hash = mix(ngram);
        hashes[offset % MINIMIZER_WINDOW] = hash;
        if letter_count >= NGRAM_LEN {
            emit(hash, false);
        }

        let is_window_full = offset + 1 >= NGRAM_LEN + MINIMIZER_WINDOW - 1;
        if is_window_full
            && letter_count < NGRAM_LEN + MINIMIZER_WINDOW - 1
            && (case_mode == CaseMode::Exact || ascii_count >= NGRAM_LEN + MINIMIZER_WINDOW - 1)
        {
            let min_hash = hashes.iter().copied().min().unwrap_or(hash);
            if min_hash != last_minimizer {
                let is_minimizer = |end: &usize| hashes[end % MINIMIZER_WINDOW] == min_hash;
                let end = (offset + 1 - MINIMIZER_WINDOW..offset).find(is_minimizer).unwrap_or(offset);
                emit(min_hash, is_hex_id(&run[end + 1 - NGRAM_LEN..=end]));
                last_minimizer = min_hash;
            }
        }
    }
}

/// Returns whether an n-gram has only hex digits, and is neither a word nor a decimal number.
fn is_hex_id(ngram: &[u8]) -> bool {
    // Avoid branches, which random digits make unpredictable.
    let mut digit_count = 0usize;
    let mut letter_count = 0usize;
    for byte in ngram {
        digit_count += usize::from(byte.is_ascii_digit());
        letter_count += usize::from((b'a'..=b'f').contains(byte));
    }
    digit_count + letter_count == ngram.len() && digit_count > 0 && letter_count > 0
}

/// Replaces the two non-ASCII characters that case-fold to ASCII letters: the long s (U+017F) and the Kelvin
/// sign (U+212A).
fn fold_unicode_letters(run: &mut Vec<u8>) {
    let mut from = 0;
    let mut to = 0;
    while from < run.len() {
        let (byte, len) = match run[from..] {
            [0xc5, 0xbf, ..] => (b's', 2),
            [0xe2, 0x84, 0xaa, ..] => (b'k', 3),
            _ => (run[from], 1),
        };
        run[to] = byte;
        (from, to) = (from + len, to + 1);
    }
    run.truncate(to);
}

/// Hashes a 40-bit n-gram to 64 bits.
#[inline]
const fn mix(ngram: u64) -> u64 {
    let mut hash = ngram.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash ^ hash >> 32
}

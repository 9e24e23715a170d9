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
const GRAM: usize = 5;
/// The number of consecutive n-grams from which one minimizer is selected.
const WINDOW: usize = 4;

/// The hash for `\u`, which starts a Unicode escape in JSON.
const ESCAPE_HASH: u64 = mix(1);
/// The hashes for the two characters that start an ANSI color code: ESC and CSI (U+009B).
const COLOUR_HASHES: [u64; 2] = [mix(2), mix(3)];

/// Maps each byte that can be part of a run to its lowercase form, and all other bytes to 0.
const FOLDED: [u8; 256] = {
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
pub(super) enum For {
    /// For stored strings and case-sensitive searches.
    Text,
    /// For case-insensitive searches. N-grams with non-ASCII bytes are skipped, because those bytes differ
    /// between cases.
    AnyCase,
}

/// The number of slots in the cache of recent runs.
const SEEN: usize = 4096;
/// Longer runs rarely repeat, so they are not cached.
const MAX_SEEN: usize = 32;

/// Emits the n-gram hashes of strings, possibly with duplicates. Skips recently seen runs, whose hashes it
/// has already emitted.
pub(super) struct Grams<'a> {
    whom: For,
    seen: Vec<&'a [u8]>,
    hasher: foldhash::fast::FixedState,
    run: Vec<u8>,
}

impl<'a> Grams<'a> {
    pub(super) fn new(whom: For) -> Self {
        Self { whom, seen: vec![&[]; SEEN], hasher: foldhash::fast::FixedState::default(), run: Vec::new() }
    }

    pub(super) fn each(&mut self, text: &'a str, mut take: impl FnMut(u64)) {
        let (bytes, mut at) = (text.as_bytes(), 0);
        while at < bytes.len() {
            let start = at;
            while let Some(byte) = bytes.get(at)
                && (FOLDED[usize::from(*byte)] != 0 || (*byte == b'.' && is_between_digits(bytes, at)))
            {
                at += 1;
            }
            self.each_of_run(&bytes[start..at], &mut take);
            match bytes.get(at) {
                Some(0x1b) => take(COLOUR_HASHES[0]),
                Some(b'\\') if matches!(bytes.get(at + 1), Some(b'u' | b'U')) => take(ESCAPE_HASH),
                _ => {}
            }
            at += 1;
        }
    }

    fn each_of_run(&mut self, bytes: &'a [u8], take: &mut impl FnMut(u64)) {
        let is_ascii = bytes.is_ascii();
        if bytes.len() < GRAM && is_ascii {
            return;
        }
        if bytes.len() <= MAX_SEEN {
            let seen = &mut self.seen[self.hasher.hash_one(bytes) as usize % SEEN];
            if *seen == bytes {
                return;
            }
            *seen = bytes;
        }
        if !is_ascii && bytes.windows(2).any(|pair| pair == [0xc2, 0x9b]) {
            take(COLOUR_HASHES[1]);
        }
        self.run.clear();
        // A period between digits maps to 0 in the table, and `max` restores it.
        self.run.extend(bytes.iter().map(|byte| FOLDED[usize::from(*byte)].max(b'.')));
        if !is_ascii {
            fold_signs(&mut self.run);
        }
        each_of_folded(&self.run, self.whom, take);
    }
}

fn is_between_digits(bytes: &[u8], at: usize) -> bool {
    let is_digit = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_digit);
    at > 0 && is_digit(at - 1) && is_digit(at + 1)
}

fn each_of_folded(run: &[u8], whom: For, take: &mut impl FnMut(u64)) {
    let (mut gram, mut hashes) = (0u64, [u64::MAX; WINDOW]);
    // The numbers of consecutive trailing bytes that are ASCII letters or `_`, and that are any ASCII
    // character.
    let (mut plain, mut ascii) = (0usize, 0usize);
    let mut last = 0;
    for (at, byte) in run.iter().enumerate() {
        gram = (gram << 8 | u64::from(*byte)) & 0xff_ffff_ffff;
        ascii = if byte.is_ascii() { ascii + 1 } else { 0 };
        plain = if byte.is_ascii_lowercase() || *byte == b'_' { plain + 1 } else { 0 };
        if at + 1 < GRAM {
            continue;
        }
        let hash = mix(gram);
        hashes[at % WINDOW] = hash;
        if plain >= GRAM {
            take(hash);
        }
        let is_whole = at + 1 >= GRAM + WINDOW - 1;
        if is_whole && plain < GRAM + WINDOW - 1 && (whom == For::Text || ascii >= GRAM + WINDOW - 1) {
            let least = hashes.iter().copied().min().unwrap_or(hash);
            if least != last {
                take(least);
                last = least;
            }
        }
    }
}

/// Replaces the two non-ASCII characters that case-fold to ASCII letters: the long s (U+017F) and the Kelvin
/// sign (U+212A).
fn fold_signs(run: &mut Vec<u8>) {
    let (mut from, mut to) = (0, 0);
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
const fn mix(gram: u64) -> u64 {
    let mut hash = gram.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    hash ^= hash >> 32;
    hash = hash.wrapping_mul(0xd6e8_feb8_6659_fd93);
    hash ^ hash >> 32
}

//! Bit masks for matching a literal against a line template with the Shift-And algorithm.
//!
//! A state has one bit for each prefix of the literal that can end at the current position.

/// The bytes other than word bytes that occur in UUID and timestamp tokens.
const TOKEN_PUNCTUATION: &[u8] = b"-+:., ";

/// Returns whether a byte can be a part of a word token.
#[must_use]
pub const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

/// The positions of each byte value in a literal.
#[derive(Clone, Debug)]
pub struct LiteralMasks {
    by_byte: Box<[u128; 256]>,
    /// The positions of the word bytes.
    pub(super) word_positions: u128,
    /// The position of the last byte. A state with this bit has matched the entire literal.
    pub accept_bit: u128,
}

impl LiteralMasks {
    /// The length of the longest literal whose prefixes fit into a state.
    pub const MAX_LITERAL_BYTES: usize = u128::BITS as usize;

    /// Builds the masks of a literal of at most [`Self::MAX_LITERAL_BYTES`]. With `ignore_case`, the literal must be in
    /// lowercase.
    #[must_use]
    pub fn new(literal: &[u8], ignore_case: bool) -> Self {
        let mut by_byte = Box::new([0; 256]);
        let mut word_positions = 0;
        for (offset, byte) in literal.iter().copied().enumerate() {
            by_byte[usize::from(byte)] |= 1 << offset;
            by_byte[usize::from(byte.to_ascii_uppercase())] |= u128::from(ignore_case) << offset;
            word_positions |= u128::from(is_word_byte(byte)) << offset;
        }

        Self { by_byte, word_positions, accept_bit: 1 << literal.len().saturating_sub(1) }
    }

    /// Returns the positions that `byte` matches.
    #[inline]
    #[must_use]
    pub fn positions(&self, byte: u8) -> u128 {
        self.by_byte[usize::from(byte)]
    }

    /// Returns the positions that the bytes of a word, a UUID or a timestamp can match.
    #[must_use]
    pub fn token_positions(&self) -> u128 {
        self.token_punctuation().fold(self.word_positions, |mask, byte| mask | self.positions(byte))
    }

    /// Returns the punctuation of UUIDs and timestamps that the literal contains.
    pub(super) fn token_punctuation(&self) -> impl Iterator<Item = u8> {
        TOKEN_PUNCTUATION.iter().copied().filter(|byte| self.positions(*byte) != 0)
    }
}

/// Advances a Shift-And state through a token of any length. `first_step` has the prefixes that would end at the
/// token's first byte, and `mask` the positions of the literal that a byte of the token can match.
#[must_use]
pub fn advance_through_token(first_step: u128, mask: u128) -> u128 {
    let mut reachable = 0;
    let mut frontier = first_step & mask;
    while frontier & !reachable != 0 {
        reachable |= frontier;
        frontier = frontier << 1 & mask;
    }
    reachable
}

//! Deterministic mutations for the seeded run. They favor what a few hundred inputs can find without coverage
//! guidance: truncation, deep nesting and boundary values.

use std::ops::Range;

use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const MAX_BYTES: usize = 64 << 10;
/// Integers that tend to overflow lengths and timestamps.
const BOUNDARY_INTEGERS: [u64; 12] = [
    0,
    1,
    0x7f,
    0xff,
    0xffff,
    i32::MAX as u64,
    1 << 31,
    u32::MAX as u64,
    1 << 40,
    i64::MAX as u64,
    1 << 63,
    u64::MAX,
];
/// Edge cases for number parsers.
const EDGE_CASE_NUMBERS: [&str; 9] =
    ["-1", "-9223372036854775808", "1e309", "-0.0", "1e-400", "NaN", "9223372036.999", "0x", "00"];

/// Returns the input with this number. The seeds come first; every later input is a seed after one to five
/// mutations.
pub(super) fn input(seeds: &[Vec<u8>], number: u64) -> Vec<u8> {
    if let Some(seed) = seeds.get(usize::try_from(number).unwrap()) {
        return seed.clone();
    }
    let rng = &mut SmallRng::seed_from_u64(number);
    let mut bytes = seeds.choose(rng).unwrap().clone();
    for _ in 0..rng.random_range(1..=5_u32) {
        mutate(&mut bytes, seeds, rng);
        bytes.truncate(MAX_BYTES);
    }
    bytes
}

fn mutate(bytes: &mut Vec<u8>, seeds: &[Vec<u8>], rng: &mut SmallRng) {
    let range = random_range(bytes.len(), rng);
    let start = range.start;
    let (replaced, replacement) = match rng.random_range(0..7_u32) {
        0 => {
            if let Some(byte) = bytes.get_mut(start) {
                *byte ^= 1_u8 << rng.random_range(0..8_u32);
            }
            return;
        }
        1 => (range, Vec::new()),
        2 => (start..bytes.len(), Vec::new()),
        // Repetition produces deep nesting and long lists.
        3 => {
            let times = (1_usize << rng.random_range(0..13_u32)).min(MAX_BYTES / range.len().max(1));
            (start..start, bytes[range].repeat(times))
        }
        4 => {
            let other_seed = seeds.choose(rng).unwrap();
            (range, other_seed[random_range(other_seed.len(), rng)].to_vec())
        }
        // Replace the next decimal number.
        5 => {
            let start = start + bytes[start..].iter().position(u8::is_ascii_digit).unwrap_or(0);
            let digits = bytes[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            let number = if rng.random_bool(0.5) {
                BOUNDARY_INTEGERS.choose(rng).unwrap().to_string()
            } else {
                (*EDGE_CASE_NUMBERS.choose(rng).unwrap()).to_owned()
            };
            (start..start + digits, number.into_bytes())
        }
        // Overwrite with a varint or a fixed-width integer.
        _ => {
            let (number, mut encoded) = (*BOUNDARY_INTEGERS.choose(rng).unwrap(), Vec::<u8>::new());
            match rng.random_range(0..3_u32) {
                0 => prost::encoding::encode_varint(number, &mut encoded),
                1 => encoded.extend(number.to_le_bytes()),
                _ => encoded.extend(&number.to_le_bytes()[..4]),
            }
            (start..(start + encoded.len()).min(bytes.len()), encoded)
        }
    };
    bytes.splice(replaced, replacement);
}

/// Returns a range within `0..len`, usually a short one.
fn random_range(len: usize, rng: &mut SmallRng) -> Range<usize> {
    let start = rng.random_range(0..=len);
    let max_len = if rng.random_ratio(1, 4) { len } else { 24 };
    start..(start + rng.random_range(0..=max_len)).min(len)
}

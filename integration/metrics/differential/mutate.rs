//! Mutates valid queries to check that both parsers reject the same input with the same error.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

/// Tokens that a mutation can insert.
const EXTRA_TOKENS: [&str; 44] = [
    "(",
    ")",
    "{",
    "}",
    "[",
    "]",
    ",",
    "=",
    "==",
    "!=",
    "=~",
    "!~",
    "+",
    "-",
    "*",
    "^",
    "%",
    "/",
    "@",
    ":",
    "\"",
    "'",
    "`",
    "by",
    "without",
    "on",
    "ignoring",
    "group_left",
    "bool",
    "offset",
    "and",
    "or",
    "unless",
    "sum",
    "rate",
    "1",
    "5m",
    "0x1f",
    "1e3",
    ".5",
    "NaN",
    "start()",
    "#",
    "\\",
];

/// Applies one to three mutations, each of which removes, duplicates, swaps, inserts or replaces a token.
pub(super) fn mutate_query(rng: &mut StdRng, text: &str) -> String {
    let mut tokens = tokenize(text);
    for _ in 0..rng.random_range(1..=3) {
        if tokens.is_empty() {
            break;
        }
        let index = rng.random_range(0..tokens.len());
        match rng.random_range(0..5) {
            0 => drop(tokens.remove(index)),
            1 => tokens.insert(index, tokens[index].clone()),
            2 => {
                let other_index = rng.random_range(0..tokens.len());
                tokens.swap(index, other_index);
            }
            3 => tokens.insert(index, random_token(rng)),
            _ => tokens[index] = random_token(rng),
        }
    }
    tokens.concat()
}

fn random_token(rng: &mut StdRng) -> String {
    EXTRA_TOKENS.choose(rng).map_or(String::new(), |token| (*token).to_owned())
}

/// Splits `text` into words, numbers and single characters. Concatenating the tokens restores `text`.
fn tokenize(text: &str) -> Vec<String> {
    let mut tokens: Vec<String> = Vec::new();
    let is_word_char = |c: char| c.is_alphanumeric() || c == '_' || c == '.';
    for c in text.chars() {
        match tokens.last_mut() {
            Some(last) if is_word_char(c) && last.chars().all(is_word_char) => last.push(c),
            _ => tokens.push(c.to_string()),
        }
    }
    tokens
}

//! Builds the label cache key for a data point directly from its encoded attributes.
//!
//! This fast path handles only short strings, integers and booleans. The `labels` module performs the actual
//! translation, including name collisions and other value types. A key is cached only after it has been
//! verified to match the translated labels.

use std::io::Write as _;

use tricord_model::protobuf::{ProtoFields, WireValue, parse_short_key_value};

use super::names::is_valid_label_name;
use super::origin::hash_changed_key;
use super::{TranslationStrategy, label_name};
use crate::decode::wire_labels::push_label_bytes;

/// The fields of a gauge or sum data point other than its attributes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct NumberPoint {
    pub(super) start_ns: u64,
    pub(super) time_ns: u64,
    pub(super) flags: u32,
    pub(super) value: f64,
    /// Equals the result of `origin::hash_lost_attributes`.
    pub(super) lost_attributes: u32,
}

impl NumberPoint {
    /// Parses a data point and appends its attributes to `cache_key`. Returns `None` if the point has
    /// exemplars or an unusual encoding, and needs the slow path.
    #[inline]
    pub(super) fn parse(
        bytes: &[u8],
        strategy: TranslationStrategy,
        cache_key: &mut Vec<u8>,
    ) -> Option<Self> {
        let mut point = Self::default();
        let mut message = ProtoFields(bytes);
        while let Some((number, field)) = message.try_next().ok()? {
            match (number, field) {
                (7, WireValue::Bytes(attribute)) => {
                    let key_hash = push_attribute(attribute, strategy, cache_key)?;
                    point.lost_attributes = point.lost_attributes.wrapping_add(key_hash);
                }
                (2, WireValue::Fixed64(ns)) => point.start_ns = ns,
                (3, WireValue::Fixed64(ns)) => point.time_ns = ns,
                (4, WireValue::Fixed64(bits)) => point.value = f64::from_bits(bits),
                (6, WireValue::Fixed64(integer)) => point.value = integer as i64 as f64,
                (8, WireValue::Varint(flags)) => point.flags = flags as u32,
                (2..=8, _) => return None,
                _ => {}
            }
        }
        Some(point)
    }
}

/// Appends an encoded attribute to `cache_key` as a label. Returns the hash of its key if translation changes
/// it, or else 0. Returns `None` if the fast path does not support the attribute.
#[inline]
fn push_attribute(bytes: &[u8], strategy: TranslationStrategy, cache_key: &mut Vec<u8>) -> Option<u32> {
    let (key, any_value) = parse_short_key_value(bytes)?;

    let mut digits = [0; 20];
    let value = match any_value {
        [0x0a, len @ 0..0x80, text @ ..] if usize::from(*len) == text.len() => text,
        [0x10, 0] => b"false",
        [0x10, 1] => b"true",
        [0x18, ..] => format_integer(any_value, &mut digits)?,
        _ => return None,
    };

    let is_valid = is_valid_label_name(key);
    let pushed = if is_valid || !strategy.escapes_names() {
        push_label_bytes(key, value, cache_key)
    } else {
        let name = label_name(std::str::from_utf8(key).ok()?, strategy);
        push_label_bytes(name.as_bytes(), value, cache_key)
    };
    pushed.then(|| if is_valid || value.is_empty() { 0 } else { hash_changed_key(key) })
}

/// Formats an encoded `AnyValue` into `digits`. Returns `None` unless its only field is an integer.
fn format_integer<'d>(any_value: &[u8], digits: &'d mut [u8; 20]) -> Option<&'d [u8]> {
    let mut message = ProtoFields(any_value);
    let Ok(Some((3, WireValue::Varint(integer)))) = message.try_next() else { return None };
    if !message.is_empty() {
        return None;
    }
    let mut unwritten = &mut digits[..];
    write!(unwritten, "{}", integer as i64).ok()?;
    let len = 20 - unwritten.len();
    digits.get(..len)
}

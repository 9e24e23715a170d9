//! Applies a mask to the keys of attributes and metadata, which are data in a map by email address or token.
//!
//! Ordinary names stay as they are, because queries and later rules refer to them. Log decoders sanitize keys before
//! any rule runs, so they announce the originals that a pattern could otherwise no longer match.

use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::RegexMask;
use super::value::{Coverage, MaskState, Masker};
use crate::decode::logs::append_key;
use crate::error::Error;

/// Maximum number of digits in an ordinary name, such as `k8s.pod.ipv4`.
const MAX_NAME_DIGITS: usize = 2;

impl RegexMask {
    /// Returns false if the mask cannot change `key`.
    #[inline]
    pub(crate) fn may_mask_key(&self, key: &str) -> bool {
        self.metadata_coverage == Coverage::Implicit
            && self.prefilter.is_found(key.as_bytes())
            && !is_ordinary_name(key)
    }
}

impl MaskState {
    /// Makes masks apply to `key` instead of to the part of `name` that follows its first `outer_bytes`.
    pub(crate) fn mark_key(&mut self, name: &str, outer_bytes: usize, key: &str) {
        self.original_keys.insert(xxh3_64(name.as_bytes()), (outer_bytes, key.to_owned()));
    }
}

impl Masker<'_> {
    /// Masks a key as it was sent. The result is not empty.
    pub(super) fn mask_key(&mut self, key: &str) -> Result<Option<String>, Error> {
        let masked = if self.mask.may_mask_key(key) { self.mask_text(key)? } else { None };
        Ok(masked.map(|key| if key.is_empty() { "_".to_owned() } else { key }))
    }

    /// Masks the flattened and sanitized name of a metadata field.
    pub(super) fn mask_name(&mut self, name: &str) -> Result<Option<String>, Error> {
        if !self.state.original_keys.is_empty()
            && let Some(masked) = self.mask_original_keys(name)?
        {
            return Ok(Some(masked));
        }

        let Some(key) = self.mask_key(name)? else { return Ok(None) };
        let mut masked = String::new();
        append_key(&key, false, &mut masked);
        Ok(Some(masked))
    }

    /// Rebuilds `name` from the masked originals of the keys in it.
    fn mask_original_keys(&mut self, name: &str) -> Result<Option<String>, Error> {
        let mut masked = String::new();
        let mut is_changed = false;
        let mut prefix_hash = Xxh3::new();
        let (mut hashed, mut copied) = (0, 0);

        for end in name.match_indices('_').map(|(offset, _)| offset).chain([name.len()]) {
            prefix_hash.update(&name.as_bytes()[hashed..end]);
            hashed = end;
            let original = self.state.original_keys.get(&prefix_hash.digest()).cloned();
            let Some((outer_bytes, key)) = original else { continue };
            let Some(between) = name[..end].get(copied..outer_bytes) else { continue };

            let masked_key = self.mask_key(&key)?;
            is_changed |= masked_key.is_some();
            let key = masked_key.unwrap_or(key);

            masked.push_str(between);
            let outer_bytes = masked.len();
            append_key(&key, outer_bytes > 0, &mut masked);
            copied = end;

            // Later masks see the new name.
            if is_changed {
                self.state.mark_key(&masked, outer_bytes, &key);
            }
        }

        masked.push_str(&name[copied..]);
        Ok(is_changed.then_some(masked))
    }
}

fn is_ordinary_name(key: &str) -> bool {
    key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-'))
        && key.bytes().filter(u8::is_ascii_digit).count() <= MAX_NAME_DIGITS
}

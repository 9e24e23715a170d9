//! Pages, the units in which objects are read, and the descriptors that locate them.
//!
//! A page holds consecutive key-value pairs of one tenant and section. Its descriptor is stored under the page's
//! last key, so a seek in RocksDB finds the only page that can contain a key.

use std::ops::Range;

use bytes::Bytes;
use tricord_model::codec::{CodecError, Reader, Writer};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::Error;
use crate::codecs::{compress_block, decompress_block};

/// The first byte of an uncompressed page.
const RAW_PAGE: u8 = 0;
/// The first byte of a compressed page.
const PACKED_PAGE: u8 = 1;
/// The first byte of a descriptor whose page is in the object.
const REMOTE_DESCRIPTOR: u8 = 1;
/// The first byte of a descriptor that contains its page.
const INLINE_DESCRIPTOR: u8 = 2;
/// Size and hash count of a key filter. About one absent key in a million passes it, so a lookup that tests
/// the filters of years of days still rarely needs the bucket.
const FILTER_BYTES_PER_KEY: usize = 4;
const FILTER_HASHES: u64 = 22;

/// Returns the length of the tenant name, its terminator and the section at the start of `key`.
pub(super) fn section_len(key: &[u8]) -> Result<usize, Error> {
    let len = key.iter().position(|byte| *byte == 0).map(|end| end + 2).filter(|len| *len <= key.len());
    len.ok_or_else(|| Error::corrupt("malformed key in a cold generation"))
}

/// Encodes a page. The keys exclude the tenant and the section.
pub(super) fn encode_page(pairs: &[(&[u8], &[u8])], should_compress: bool) -> Result<Vec<u8>, Error> {
    let mut page = vec![RAW_PAGE];
    let out = &mut Writer::new(&mut page);
    for (key, value) in pairs {
        out.bytes(key);
        out.bytes(value);
    }

    let packed = should_compress.then(|| compress_block(PACKED_PAGE, &page[1..])).transpose()?;
    Ok(packed.filter(|packed| packed.len() < page.len()).unwrap_or(page))
}

/// A decoded page.
#[derive(Debug)]
pub(super) struct Page {
    body: Bytes,
    /// The position of each key and value in `body`, in key order.
    pairs: Vec<(Range<usize>, Range<usize>)>,
}

impl Page {
    pub(super) fn decode(page: Bytes) -> Result<Self, Error> {
        let body = match page.first() {
            Some(&RAW_PAGE) => page.slice(1..),
            _ => decompress_block(PACKED_PAGE, &page, "cold page")?.into(),
        };
        let input = &mut Reader::new(&body);
        let mut pairs = Vec::new();
        let next_field = |input: &mut Reader<'_>| -> Result<Range<usize>, CodecError> {
            let len = input.bytes()?.len();
            let end = body.len() - input.rest().len();
            Ok(end - len..end)
        };
        while !input.is_empty() {
            pairs.push((next_field(input)?, next_field(input)?));
        }
        Ok(Self { body, pairs })
    }

    /// Returns the position of the first key that is not less than `key`.
    pub(super) fn seek(&self, key: &[u8]) -> usize {
        self.pairs.partition_point(|(stored, _)| self.body[stored.clone()] < *key)
    }

    pub(super) fn pair(&self, position: usize) -> Option<(&[u8], &[u8])> {
        let (key, value) = self.pairs.get(position)?;
        Some((&self.body[key.clone()], &self.body[value.clone()]))
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Bytes> {
        let (stored, value) = self.pair(self.seek(key))?;
        (stored == key).then(|| self.body.slice_ref(value))
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        (self.body.len() + size_of_val(&self.pairs[..])) as u64
    }
}

/// Describes one page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PageDescriptor<'a> {
    /// The page's first key, without the tenant and the section.
    pub(super) first_key: &'a [u8],
    /// A Bloom filter of the page's keys, or empty.
    pub(super) filter: &'a [u8],
    pub(super) location: PageLocation<'a>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PageLocation<'a> {
    /// A byte range of the object, and its XXH3.
    Remote(Range<u64>, u64),
    /// The encoded page.
    Inline(&'a [u8]),
}

impl<'a> PageDescriptor<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        let is_inline = matches!(self.location, PageLocation::Inline(_));
        let mut bytes = vec![if is_inline { INLINE_DESCRIPTOR } else { REMOTE_DESCRIPTOR }];
        let out = &mut Writer::new(&mut bytes);
        out.bytes(self.first_key);
        out.bytes(self.filter);
        match &self.location {
            PageLocation::Inline(page) => out.bytes(page),
            PageLocation::Remote(range, checksum) => {
                [range.start, range.end - range.start, *checksum]
                    .into_iter()
                    .for_each(|field| out.u64(field));
            }
        }
        bytes
    }

    pub(super) fn decode(bytes: &'a [u8]) -> Result<Self, CodecError> {
        let input = &mut Reader::new(bytes);
        let kind = input.u8()?;
        let first_key = input.bytes()?;
        let filter = input.bytes()?;
        let location = match kind {
            INLINE_DESCRIPTOR => PageLocation::Inline(input.bytes()?),
            REMOTE_DESCRIPTOR => {
                let start = input.u64()?;
                PageLocation::Remote(start..start.saturating_add(input.u64()?), input.u64()?)
            }
            _ => return Err(CodecError::Invalid("page descriptor has an unknown format version")),
        };
        Ok(Self { first_key, filter, location })
    }

    /// Returns whether the page may contain a key that is not greater than its last key.
    pub(super) fn may_contain(&self, key: &[u8]) -> bool {
        let is_set = |bit: usize| self.filter[bit / 8] & 1 << (bit % 8) != 0;
        self.first_key <= key && (self.filter.is_empty() || filter_bits(key, self.filter.len()).all(is_set))
    }
}

/// Builds the Bloom filter of a page.
pub(super) fn build_filter(pairs: &[(&[u8], &[u8])]) -> Vec<u8> {
    let len = pairs.len() * FILTER_BYTES_PER_KEY + 8;
    let mut filter = vec![0; len];
    pairs.iter().flat_map(|(key, _)| filter_bits(key, len)).for_each(|bit| filter[bit / 8] |= 1 << (bit % 8));
    filter
}

fn filter_bits(key: &[u8], filter_len: usize) -> impl Iterator<Item = usize> {
    (0..FILTER_HASHES).map(move |seed| (xxh3_64_with_seed(key, seed) % (filter_len as u64 * 8)) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_round_trips_with_and_without_compression() {
        let pairs: [(&[u8], &[u8]); 3] = [(b"", b"first"), (b"b", b""), (b"d", &[7; 300])];
        for should_compress in [false, true] {
            let page = Page::decode(encode_page(&pairs, should_compress).unwrap().into()).unwrap();
            assert_eq!((0..4).filter_map(|position| page.pair(position)).collect::<Vec<_>>(), pairs);
            assert_eq!((page.seek(b"c"), page.seek(b"e")), (2, 3));
            assert_eq!((page.get(b"b"), page.get(b"c")), (Some(Bytes::new()), None));
        }
    }

    #[test]
    fn filter_has_no_false_negatives_and_few_false_positives() {
        let keys: Vec<[u8; 4]> = (0..2_000_u32).map(u32::to_be_bytes).collect();
        let filter = build_filter(&keys.iter().map(|key| (&key[..], &[][..])).collect::<Vec<_>>());
        let location = PageLocation::Remote(3..9, u64::MAX);
        let encoded = PageDescriptor { first_key: &[], filter: &filter, location: location.clone() }.encode();
        let descriptor = PageDescriptor::decode(&encoded).unwrap();
        assert_eq!(descriptor.location, location);
        assert!(keys.iter().all(|key| descriptor.may_contain(key)));
        let passed = (2_000..102_000_u32).filter(|key| descriptor.may_contain(&key.to_be_bytes())).count();
        assert!(passed < 3, "{passed} of 100,000 absent keys passed");
    }
}

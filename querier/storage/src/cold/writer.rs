//! Writes an object: its pages, then a footer with their descriptors. Also reads the footer back.

use tricord_model::codec::{Reader, Writer};
use xxhash_rust::xxh3::xxh3_64;

use super::ColdBucket;
use super::object::{ObjectPath, append_checksum};
use super::page::{PageDescriptor, PageLocation, build_filter, encode_page, section_len};
use crate::Error;
use crate::codecs::MAX_DECOMPRESSED_BYTES;
use crate::keys::{self, KeySection, KeyValue};
use crate::manifest::{ColdObject, SEGMENT_BYTES};

/// A page ends once its keys and values have this size.
const PAGE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 64 << 10 };
/// A page up to this size is stored in its descriptor.
const MAX_INLINE_BYTES: usize = 128;
/// The last bytes of an object, which include its format version.
const MAGIC: &[u8; 8] = b"TRCCOLD\x01";
/// The size of the footer's offset, the footer's checksum and [`MAGIC`].
const TRAILER_BYTES: u64 = 24;

/// Uploads an object segment by segment.
pub(crate) struct ObjectWriter<'a> {
    bucket: &'a dyn ColdBucket,
    /// The object, whose length is the number of bytes appended so far.
    path: ObjectPath<'a>,
    /// The bytes that are not uploaded yet.
    segment: Vec<u8>,
    /// The last key and the descriptor of each page. Keys start with the tenant.
    descriptors: Vec<KeyValue>,
}

impl<'a> ObjectWriter<'a> {
    pub(crate) fn new(bucket: &'a dyn ColdBucket, path: ObjectPath<'a>) -> Self {
        Self { bucket, path, segment: Vec::new(), descriptors: Vec::new() }
    }

    /// Appends sorted pairs of one shard's generation. The key ranges of two calls must not overlap.
    pub(crate) fn write(&mut self, family: &str, pairs: &[KeyValue]) -> Result<(), Error> {
        let mut section = &[][..];
        let mut page = Vec::new();
        let mut page_bytes = 0;
        for (key, value) in pairs {
            let key = key.get(keys::SHARD_PREFIX_BYTES..).unwrap_or_default();
            let (key_section, suffix) = key.split_at(section_len(key)?);
            if key_section != section || page_bytes >= PAGE_BYTES {
                self.write_page(family, section, &std::mem::take(&mut page))?;
                (section, page_bytes) = (key_section, 0);
            }
            page.push((suffix, value.as_slice()));
            page_bytes += suffix.len() + value.len();
        }
        self.write_page(family, section, &page)
    }

    fn write_page(&mut self, family: &str, section: &[u8], pairs: &[(&[u8], &[u8])]) -> Result<(), Error> {
        let (Some((first_key, _)), Some((last_key, _))) = (pairs.first(), pairs.last()) else {
            return Ok(());
        };

        let is_section = |kind: KeySection| section.last() == Some(&(kind as u8));
        // The other blocks in the data family are compressed already.
        let has_tiny_span_blocks = is_section(KeySection::Spans)
            && pairs.iter().any(|(_, value)| value.len() < keys::TINY_SPAN_BLOCK_BYTES)
            && pairs.iter().all(|(_, value)| value.len() < PAGE_BYTES);
        let has_rare_names = pairs.iter().any(|(_, value)| keys::has_many_rare_names(section, value))
            && pairs.iter().all(|(_, value)| value.len() < MAX_DECOMPRESSED_BYTES / 2);
        let page = encode_page(pairs, family == keys::INDEX || has_tiny_span_blocks || has_rare_names)?;

        // A trace search reads the long spans of all days, and a trace lookup reads the trace index of all
        // days. Neither may need a request for a day that has nothing for it.
        // A list of services reads the operations of all days.
        let stays_local = is_section(KeySection::LongSpans) || is_section(KeySection::Operations);
        let (filter, location) = if page.len() <= MAX_INLINE_BYTES || stays_local {
            (Vec::new(), PageLocation::Inline(&page))
        } else {
            let start = self.path.object.bytes;
            self.append(&page)?;
            let filter = if is_section(KeySection::Traces) { build_filter(pairs) } else { Vec::new() };
            (filter, PageLocation::Remote(start..self.path.object.bytes, xxh3_64(&page)))
        };

        let descriptor = PageDescriptor { first_key, filter: &filter, location }.encode();
        self.descriptors.push(([section, last_key].concat(), descriptor));
        Ok(())
    }

    fn append(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while !bytes.is_empty() {
            let (head, rest) = bytes.split_at(bytes.len().min(SEGMENT_BYTES as usize - self.segment.len()));
            self.segment.extend_from_slice(head);
            self.path.object.bytes += head.len() as u64;
            if self.segment.len() == SEGMENT_BYTES as usize {
                self.upload_segment()?;
            }
            bytes = rest;
        }
        Ok(())
    }

    /// Uploads the buffered bytes and reads them back, because the local copies are deleted afterwards.
    fn upload_segment(&mut self) -> Result<(), Error> {
        let number = self.path.object.segment_count() - 1;
        let mut file = std::mem::take(&mut self.segment);
        file.reserve_exact(size_of::<u64>());
        append_checksum(&mut file);
        self.bucket.write(&self.path.segment_name(number), file.into())?;
        self.path.read_segment(self.bucket, number)?;
        Ok(())
    }

    /// Appends the footer and uploads the rest of the object.
    pub(crate) fn finish(mut self) -> Result<ColdObject, Error> {
        let mut descriptors = std::mem::take(&mut self.descriptors);
        let mut footer = Vec::new();
        descriptors.sort_unstable();

        let mut previous_key: &[u8] = &[];
        for (last_key, descriptor) in &descriptors {
            let section = &last_key[..section_len(last_key)?];
            if [section, PageDescriptor::decode(descriptor)?.first_key].concat().as_slice() <= previous_key {
                return Err(Error::Io("cannot write a cold object with overlapping pages".to_owned()));
            }
            previous_key = last_key;
            Writer::new(&mut footer).bytes(last_key);
            Writer::new(&mut footer).bytes(descriptor);
        }

        let trailer = [self.path.object.bytes.to_le_bytes(), xxh3_64(&footer).to_le_bytes(), *MAGIC];
        self.append(&footer)?;
        self.append(trailer.as_flattened())?;
        if !self.segment.is_empty() {
            self.upload_segment()?;
        }
        Ok(self.path.object)
    }
}

/// Reads an object's footer. Visits the last key, which starts with the tenant, and the descriptor of each page.
pub(crate) fn read_footer(
    bucket: &dyn ColdBucket,
    path: ObjectPath<'_>,
    visit: &mut dyn FnMut(&[u8], &[u8]),
) -> Result<(), Error> {
    let footer_end = path.object.bytes.saturating_sub(TRAILER_BYTES);
    let trailer = path.read(bucket, footer_end..path.object.bytes)?;
    let corrupt = || Error::from(path.corruption_at(footer_end));
    let [offset, checksum, magic] = trailer.as_chunks::<8>().0 else { return Err(corrupt()) };
    let offset = u64::from_le_bytes(*offset);
    if magic != MAGIC || offset > footer_end {
        return Err(corrupt());
    }

    let footer = path.read(bucket, offset..footer_end)?;
    if xxh3_64(&footer) != u64::from_le_bytes(*checksum) {
        return Err(corrupt());
    }

    let input = &mut Reader::new(&footer);
    while !input.is_empty() {
        visit(input.bytes()?, input.bytes()?);
    }
    Ok(())
}

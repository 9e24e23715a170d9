//! The partial results of profile queries, their merge and their encoding.

use std::collections::BTreeSet;

use tricord_model::Labels;
use tricord_model::codec::{CodecError, Reader, Writer};

use crate::chunk::ProfileChunk;
use crate::merged::{MergedProfile, ProfileMerger};
use crate::profile::{LABELS_BYTES, ProfileHeader};
use crate::query::ProfileOperation;
use crate::totals::ProfileTotals;

/// The result of a [`ProfileOperation`] on some shards.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProfileResult {
    /// Distinct label sets.
    Series(BTreeSet<Labels>),
    /// Label names.
    LabelNames(BTreeSet<String>),
    /// The greatest headers, in descending order.
    Headers(Vec<ProfileHeader>),
    /// Totals by group and step.
    Totals(ProfileTotals),
    /// The sum of the rows.
    Merge(Box<MergedProfile>),
    /// Whole profiles. Their order and their division into chunks are unspecified.
    Raw(Vec<ProfileChunk>),
}

impl ProfileResult {
    /// Merges the results of `operation` on disjoint shards. Returns an empty result if there are none, and
    /// `None` if one of them belongs to another operation.
    #[must_use]
    pub fn merge(operation: &ProfileOperation, results: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut merged = match operation {
            ProfileOperation::Series { .. } => Self::Series(BTreeSet::new()),
            ProfileOperation::LabelNames => Self::LabelNames(BTreeSet::new()),
            ProfileOperation::Headers { .. } => Self::Headers(Vec::new()),
            ProfileOperation::Totals { .. } => Self::Totals(ProfileTotals::default()),
            ProfileOperation::Raw => Self::Raw(Vec::new()),
            ProfileOperation::Merge { detail } => {
                let mut profiles: Vec<Box<MergedProfile>> = Vec::new();
                for result in results {
                    let Self::Merge(profile) = result else { return None };
                    if profile.series_count() > 0 {
                        profiles.push(profile);
                    }
                }
                // A single tree is already in canonical order.
                if profiles.len() <= 1 {
                    return Some(Self::Merge(profiles.pop().unwrap_or_default()));
                }
                let mut merger = ProfileMerger::new(*detail);
                profiles.into_iter().for_each(|profile| merger.add_merged(&profile));
                return Some(Self::Merge(Box::new(merger.finish())));
            }
        };
        for result in results {
            match (&mut merged, result) {
                (Self::Series(all), Self::Series(added)) => all.extend(added),
                (Self::LabelNames(all), Self::LabelNames(added)) => all.extend(added),
                (Self::Headers(all), Self::Headers(added)) => all.extend(added),
                (Self::Totals(all), Self::Totals(added)) => all.merge(added),
                (Self::Raw(all), Self::Raw(added)) => all.extend(added),
                _ => return None,
            }
        }
        if let (Self::Headers(headers), ProfileOperation::Headers { limit }) = (&mut merged, operation) {
            headers.sort_unstable_by(|a, b| b.cmp(a));
            headers.truncate(usize::try_from(*limit).unwrap_or(usize::MAX));
        }
        Some(merged)
    }

    /// Makes the series of one source distinct from those of other sources. `relabel` adds the label that names the
    /// source, and `source_hash` identifies the source where the result has only fingerprints.
    pub fn label_source(&mut self, relabel: impl Fn(&mut Labels), source_hash: u128) {
        let relabeled = |mut labels: Labels| {
            relabel(&mut labels);
            labels
        };
        match self {
            Self::Series(series) => *series = std::mem::take(series).into_iter().map(relabeled).collect(),
            Self::LabelNames(_) => {}
            Self::Headers(headers) => headers.iter_mut().for_each(|header| relabel(&mut header.labels)),
            Self::Totals(totals) => *totals = std::mem::take(totals).map_labels(relabeled),
            Self::Merge(profile) => profile.mix_fingerprints(source_hash),
            Self::Raw(chunks) => {
                let profiles = chunks.iter_mut().flat_map(|chunk| &mut chunk.profiles);
                profiles.for_each(|profile| relabel(&mut profile.header.labels));
            }
        }
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Series(series) => series.len() * LABELS_BYTES,
            Self::LabelNames(names) => names.iter().map(|name| size_of::<String>() + name.len()).sum(),
            Self::Headers(headers) => headers.len() * (size_of::<ProfileHeader>() + LABELS_BYTES),
            Self::Totals(totals) => totals.memory_bytes(),
            Self::Merge(profile) => profile.memory_bytes(),
            Self::Raw(chunks) => chunks.iter().map(ProfileChunk::memory_bytes).sum(),
        }
    }

    /// Appends a tag for the variant, and its data. Totals that
    /// [list snapshots](crate::ProfileSelector::lists_snapshots) have their own tag. The tags 6 and 7 are retired.
    pub fn encode(&self, out: &mut Writer<'_>) {
        match self {
            Self::Series(series) => write_list(0, series.iter(), out, |labels, out| labels.encode(out)),
            Self::LabelNames(names) => write_list(1, names.iter(), out, |name, out| out.str(name)),
            Self::Headers(headers) => write_list(2, headers.iter(), out, |header, out| header.encode(out)),
            Self::Totals(totals) => {
                out.u8(if totals.has_snapshots() { 8 } else { 3 });
                totals.encode(out);
            }
            Self::Merge(profile) => {
                out.u8(4);
                profile.encode(out);
            }
            Self::Raw(chunks) => write_list(5, chunks.iter(), out, |chunk, out| chunk.write(out)),
        }
    }

    /// Decodes the output of [`ProfileResult::encode`].
    ///
    /// # Errors
    /// [`CodecError`] if the input is malformed.
    pub fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(match input.u8()? {
            0 => Self::Series(read_list(input, Labels::decode)?),
            1 => Self::LabelNames(read_list(input, |input| input.str().map(str::to_owned))?),
            2 => Self::Headers(read_list(input, ProfileHeader::decode)?),
            tag @ (3 | 8) => Self::Totals(ProfileTotals::decode(tag == 8, input)?),
            4 => Self::Merge(Box::new(MergedProfile::decode(input)?)),
            5 => Self::Raw(read_list(input, ProfileChunk::read)?),
            _ => return Err(CodecError::Invalid("unknown kind of profile result")),
        })
    }
}

fn write_list<T>(
    tag: u8,
    items: impl ExactSizeIterator<Item = T>,
    out: &mut Writer<'_>,
    write_item: impl Fn(T, &mut Writer<'_>),
) {
    out.u8(tag);
    out.u64(items.len() as u64);
    items.for_each(|item| write_item(item, out));
}

fn read_list<T, C: FromIterator<T>>(
    input: &mut Reader<'_>,
    read_item: impl Fn(&mut Reader<'_>) -> Result<T, CodecError>,
) -> Result<C, CodecError> {
    let count = input.count(1)?;
    (0..count).map(|_| read_item(input)).collect()
}

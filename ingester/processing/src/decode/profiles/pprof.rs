//! Decodes pprof profiles.
//!
//! Fields can come in any order, so the first pass indexes the tables and the second reads the samples. A
//! location is resolved to frames when a sample first uses it.

use std::borrow::Cow;
use std::ops::Range;

use foldhash::HashMap;
use tricord_model::protobuf::{ProtoFields, WireError, WireValue, messages};
use tricord_profile::{Frame, FrameId, MAX_SYMBOL_BYTES, ProfileType, unsymbolized_name};

use super::decoded::check_type_count;
use super::labels::check_label_count;
use super::params::{SampleSelection, UploadParams};
use super::{DecodedProfile, ProfileLimits};
use crate::error::Error;

/// Maximum total number of strings, mappings, locations and functions. An entry of two bytes takes many times
/// as much memory in the index.
const MAX_TABLE_ENTRIES: usize = 1 << 20;

/// Decodes an uncompressed pprof message.
///
/// # Errors
/// [`Error::Invalid`] if the message is malformed, or has a negative value and is not a heap profile.
/// [`Error::TooLarge`] at a limit.
pub fn decode(message: &[u8], params: &UploadParams, limits: ProfileLimits) -> Result<DecodedProfile, Error> {
    limits.check_size(message.len())?;
    let tables = PprofTables::read(message)?;
    if tables.sample_types.is_empty() {
        return Err(invalid("it has no sample types"));
    }
    if params.selection == SampleSelection::Differences && tables.duration_ns <= 0 {
        return Err(invalid("it has no duration, so the target ignores the parameter seconds"));
    }

    let upload = params.to_upload(&[message], tables.time_ns, tables.duration_ns);
    let mut profile = DecodedProfile::new(upload, limits);

    let sample_types: Vec<(&str, &str)> =
        tables.sample_types.iter().map(|indexes| tables.string_pair(*indexes)).collect::<Result<_, _>>()?;
    let period_type = tables.string_pair(tables.period_type)?;
    let is_wall = sample_types.iter().any(|(name, _)| *name == "wall");
    let derive_type =
        |sample_type| ProfileType::derive(params.labels.name(), sample_type, period_type, is_wall);
    let types: Vec<ProfileType> = sample_types.into_iter().map(derive_type).collect();

    // The difference of two heap profiles has valid allocations, but does not contain the memory in use.
    let is_level: Vec<bool> = types.iter().map(ProfileType::is_level).collect();
    let is_heap = is_level.contains(&true) && is_level.contains(&false);
    let mut reader = SampleReader {
        limits,
        allows_negative: is_heap,
        type_indexes: vec![None; types.len()],
        ..SampleReader::default()
    };
    let is_delta = is_heap && reader.has_negative_level(message, &tables, &is_level)?;

    for (position, profile_type) in types.into_iter().enumerate() {
        let is_stored = match params.selection {
            SampleSelection::All => !(is_delta && is_level[position]),
            SampleSelection::Levels => is_level[position],
            SampleSelection::Differences => !is_level[position],
        };
        if is_stored {
            reader.type_indexes[position] = Some(profile.add_type(profile_type)?);
        }
    }

    for sample in messages(message, 2) {
        reader.read(sample, &tables)?;
        reader.add_to(&mut profile, &tables)?;
    }
    Ok(profile)
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("invalid pprof profile: {reason}"))
}

/// Calls `visit` with each field of a message.
fn for_each_field<'a>(
    message: &'a [u8],
    mut visit: impl FnMut(u32, WireValue<'a>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut fields = ProtoFields(message);
    while let Some((number, value)) = fields.try_next().map_err(invalid)? {
        visit(number, value)?;
    }
    Ok(())
}

/// Returns the varint fields `numbers` of a nested message. A missing field is 0.
fn read_varints<const N: usize>(
    field: u32,
    value: WireValue<'_>,
    numbers: [u32; N],
) -> Result<[u64; N], Error> {
    let mut values = [0; N];
    for_each_field(value.try_bytes(field).map_err(invalid)?, |number, value| {
        if let Some(index) = numbers.iter().position(|wanted| *wanted == number) {
            values[index] = value.try_varint(number).map_err(invalid)?;
        }
        Ok(())
    })?;
    Ok(values)
}

/// Appends the elements of a repeated varint field, packed or not. Stops as soon as `out` has more than `limit`
/// elements.
fn push_varints(field: u32, value: WireValue<'_>, limit: usize, out: &mut Vec<u64>) -> Result<(), WireError> {
    let WireValue::Bytes(packed) = value else {
        out.push(value.try_varint(field)?);
        return Ok(());
    };
    let mut packed = ProtoFields(packed);
    while !packed.is_empty() && out.len() <= limit {
        out.push(packed.varint()?);
    }
    Ok(())
}

/// The content of a profile other than its samples. Names are indexes into `strings`.
#[derive(Default)]
struct PprofTables<'a> {
    strings: Vec<Cow<'a, str>>,
    /// The type and unit of each value of a sample.
    sample_types: Vec<[u64; 2]>,
    period_type: [u64; 2],
    /// The file of each mapping, by ID.
    mappings: HashMap<u64, u64>,
    /// The mapping ID and the message of each location, by ID.
    locations: HashMap<u64, (u64, &'a [u8])>,
    /// The name and file of each function, by ID.
    functions: HashMap<u64, [u64; 2]>,
    time_ns: i64,
    duration_ns: i64,
}

impl<'a> PprofTables<'a> {
    fn read(message: &'a [u8]) -> Result<Self, Error> {
        let mut tables = Self::default();
        for_each_field(message, |number, value| tables.add_field(number, value))?;

        // Old .NET agents omit the IDs of functions. Each has the ID of the location at the same position.
        if tables.functions.keys().all(|id| *id == 0) {
            for (function, location) in messages(message, 5).zip(messages(message, 4)) {
                let [id] = read_varints(4, WireValue::Bytes(location), [1])?;
                tables.functions.insert(id, read_varints(5, WireValue::Bytes(function), [2, 4])?);
            }
        }
        Ok(tables)
    }

    fn add_field(&mut self, number: u32, value: WireValue<'a>) -> Result<(), Error> {
        match number {
            1 => {
                self.sample_types.push(read_varints(number, value, [1, 2])?);
                check_type_count(self.sample_types.len())?;
            }
            2 => {
                value.try_bytes(number).map_err(invalid)?;
            }
            3 => {
                let [id, file] = read_varints(number, value, [1, 5])?;
                self.mappings.insert(id, file);
            }
            4 => {
                let [id, mapping] = read_varints(number, value, [1, 2])?;
                self.locations.insert(id, (mapping, value.bytes()));
            }
            5 => {
                let [id, name, file] = read_varints(number, value, [1, 2, 4])?;
                self.functions.insert(id, [name, file]);
            }
            6 => self.strings.push(String::from_utf8_lossy(value.try_bytes(number).map_err(invalid)?)),
            9 => self.time_ns = value.try_varint(number).map_err(invalid)?.cast_signed(),
            10 => self.duration_ns = value.try_varint(number).map_err(invalid)?.cast_signed(),
            11 => self.period_type = read_varints(number, value, [1, 2])?,
            _ => {}
        }

        let entries = self.strings.len() + self.mappings.len() + self.locations.len() + self.functions.len();
        if entries > MAX_TABLE_ENTRIES {
            return Err(Error::TooLarge(format!(
                "profile exceeds the limit of {MAX_TABLE_ENTRIES} strings, locations and functions; upload \
                 shorter profiles"
            )));
        }
        Ok(())
    }

    fn string(&self, index: u64) -> Result<&str, Error> {
        match usize::try_from(index).ok().and_then(|index| self.strings.get(index)) {
            Some(string) => Ok(&**string),
            None => Err(invalid(format!("string index {index} is out of range"))),
        }
    }

    fn string_pair(&self, [first, second]: [u64; 2]) -> Result<(&str, &str), Error> {
        Ok((self.string(first)?, self.string(second)?))
    }

    /// Interns the frames of a location and appends them to `frames`, innermost first.
    fn resolve_location(
        &self,
        id: u64,
        limits: ProfileLimits,
        profile: &mut DecodedProfile,
        frames: &mut Vec<FrameId>,
    ) -> Result<(), Error> {
        let location =
            self.locations.get(&id).ok_or_else(|| invalid(format!("location {id} is not defined")));
        let (mapping, message) = *location?;

        let mut lines: Vec<[u64; 2]> = Vec::new();
        for_each_field(message, |number, value| {
            if number == 4 {
                lines.push(read_varints(number, value, [1, 2])?);
            }
            limits.check_stack_depth(lines.len())
        })?;
        if lines.is_empty() {
            lines.push([0, 0]);
        }

        for (index, &[function_id, line]) in lines.iter().enumerate() {
            let (name, file) = match self.functions.get(&function_id) {
                Some(indexes) => self.string_pair(*indexes)?,
                None if function_id == 0 => ("", ""),
                None => return Err(invalid(format!("function {function_id} is not defined"))),
            };
            let function = if name.is_empty() {
                let binary = self.mappings.get(&mapping).map_or(Ok(""), |file| self.string(*file))?;
                Cow::Owned(unsymbolized_name(&binary[..binary.floor_char_boundary(MAX_SYMBOL_BYTES)]))
            } else {
                Cow::Borrowed(name)
            };

            let line = u32::try_from(line).unwrap_or(0);
            let is_inlined = index + 1 < lines.len();
            frames.push(profile.intern_frame(Frame { function: &function, file, line, is_inlined })?);
        }
        Ok(())
    }
}

/// Reads one sample at a time into reused buffers.
#[derive(Default)]
struct SampleReader<'a> {
    limits: ProfileLimits,
    /// Whether negative values count as 0 instead of being invalid.
    allows_negative: bool,
    /// The type index for each value of a sample, or `None` if the value is not stored.
    type_indexes: Vec<Option<usize>>,
    /// The frames of all resolved locations.
    location_frames: Vec<FrameId>,
    /// The range in `location_frames` of each resolved location, by ID.
    resolved: HashMap<u64, Range<usize>>,
    location_ids: Vec<u64>,
    values: Vec<u64>,
    labels: Vec<(&'a str, &'a str)>,
    stack: Vec<FrameId>,
}

impl<'a> SampleReader<'a> {
    /// Returns whether a sample of `message` has a negative value at a position for which `is_level` is set.
    fn has_negative_level(
        &mut self,
        message: &[u8],
        tables: &'a PprofTables<'_>,
        is_level: &[bool],
    ) -> Result<bool, Error> {
        for sample in messages(message, 2) {
            self.read(sample, tables)?;
            if self.values.iter().zip(is_level).any(|(value, is_level)| *is_level && value.cast_signed() < 0)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn read(&mut self, sample: &[u8], tables: &'a PprofTables<'_>) -> Result<(), Error> {
        self.location_ids.clear();
        self.values.clear();
        self.labels.clear();

        let limits = self.limits;
        let type_count = self.type_indexes.len();
        let wrong_count =
            || invalid(format!("a sample does not have {type_count} values, one per sample type"));
        for_each_field(sample, |number, value| match number {
            1 => {
                push_varints(number, value, limits.max_stack_depth, &mut self.location_ids)
                    .map_err(invalid)?;
                limits.check_stack_depth(self.location_ids.len())
            }
            2 => {
                push_varints(number, value, type_count, &mut self.values).map_err(invalid)?;
                if self.values.len() > type_count { Err(wrong_count()) } else { Ok(()) }
            }
            3 => {
                // A numeric label has no string value.
                let label = tables.string_pair(read_varints(number, value, [1, 2])?)?;
                if !label.1.is_empty() {
                    self.labels.push(label);
                }
                check_label_count(self.labels.len())
            }
            _ => Ok(()),
        })?;

        if self.values.len() < type_count {
            return Err(wrong_count());
        }
        if !self.allows_negative && self.values.iter().any(|value| value.cast_signed() < 0) {
            return Err(invalid("a sample has a negative value; upload profiles, not their differences"));
        }
        Ok(())
    }

    /// Adds the sample that was read last.
    fn add_to(&mut self, profile: &mut DecodedProfile, tables: &PprofTables<'_>) -> Result<(), Error> {
        // Most stacks of a heap profile have no memory in use, and their frames must not be stored for that type.
        if self.type_indexes.iter().zip(&self.values).all(|(index, value)| index.is_none() || *value == 0) {
            return Ok(());
        }

        self.stack.clear();
        for id in &self.location_ids {
            let range = match self.resolved.get(id).cloned() {
                Some(range) => range,
                None => {
                    let start = self.location_frames.len();
                    tables.resolve_location(*id, self.limits, profile, &mut self.location_frames)?;
                    self.resolved.insert(*id, start..self.location_frames.len());
                    start..self.location_frames.len()
                }
            };
            self.stack.extend_from_slice(&self.location_frames[range]);
            self.limits.check_stack_depth(self.stack.len())?;
        }

        self.stack.reverse();
        let stack = profile.intern_stack(&self.stack)?;
        for (type_index, value) in self.type_indexes.iter().zip(&self.values) {
            if let Some(type_index) = *type_index
                && value.cast_signed() > 0
            {
                profile.add_sample(type_index, stack, *value, None, &self.labels)?;
            }
        }
        Ok(())
    }
}

//! Decodes the samples of one OTLP profile, and copies their stacks from the dictionary.

use std::borrow::Cow;

use foldhash::HashMap;
use tricord_model::protobuf::{ProtoFields, WireValue, for_each_message};
use tricord_profile::{Frame, FrameId, StackId, unsymbolized_name};

use super::dictionary::{Attribute, Dictionary, DictionaryTable, for_each_varint, read_fields};
use crate::decode::expansion_budget::ExpansionBudget;
use crate::decode::profiles::DecodedProfile;
use crate::error::Error;

/// Maximum number of attributes of a resource, profile or sample. The label limits apply afterwards.
const MAX_ATTRIBUTES: usize = 256;

/// Appends an attribute unless it is missing or its key or value is empty.
pub(super) fn push_attribute<'a>(
    attributes: &mut Vec<Attribute<'a>>,
    attribute: Option<Attribute<'a>>,
) -> Result<(), Error> {
    attributes.extend(attribute.filter(|(key, value)| !key.is_empty() && !value.is_empty()));
    if attributes.len() > MAX_ATTRIBUTES {
        return Err(Error::TooLarge(format!("profile exceeds the limit of {MAX_ATTRIBUTES} attributes")));
    }
    Ok(())
}

/// Adds samples to one profile.
pub(super) struct SampleDecoder<'a> {
    dictionary: &'a Dictionary<'a>,
    budget: &'a mut ExpansionBudget,
    profile: &'a mut DecodedProfile,
    max_stack_depth: usize,
    /// The frames of each location, innermost first, by index.
    locations: HashMap<u64, Vec<FrameId>>,
    stacks: HashMap<u64, StackId>,
}

impl<'a> SampleDecoder<'a> {
    pub(super) fn new(
        dictionary: &'a Dictionary<'a>,
        budget: &'a mut ExpansionBudget,
        profile: &'a mut DecodedProfile,
        max_stack_depth: usize,
    ) -> Self {
        let locations = HashMap::default();
        let stacks = HashMap::default();
        Self { dictionary, budget, profile, max_stack_depth, locations, stacks }
    }

    /// Adds a `Sample`, with its value multiplied by `scale`.
    pub(super) fn add_sample(&mut self, sample: &[u8], type_index: usize, scale: u64) -> Result<(), Error> {
        let value = sample_value(sample)?.saturating_mul(scale);
        let [stack_index, _, link_index] = read_fields(sample)?;
        let span = self.dictionary.span(link_index.try_varint(3)?, self.budget)?;
        let stack = self.intern_stack(stack_index.try_varint(1)?)?;
        let mut attributes = Vec::new();
        for_each_varint(sample, 2, |index| {
            push_attribute(&mut attributes, self.dictionary.string_attribute(index, self.budget)?)
        })?;
        let labels: Vec<(&str, &str)> = attributes.iter().map(|(key, value)| (&**key, &**value)).collect();
        self.profile.add_sample(type_index, stack, value, span, &labels)
    }

    fn intern_stack(&mut self, index: u64) -> Result<StackId, Error> {
        if let Some(stack) = self.stacks.get(&index) {
            return Ok(*stack);
        }

        let mut frames: Vec<FrameId> = Vec::new();
        let entry = self.dictionary.entry(DictionaryTable::Stack, index, self.budget)?;
        for_each_varint(entry, 1, |location| {
            // One frame more than the limit is enough for the profile to reject the stack.
            if frames.len() > self.max_stack_depth {
                return Ok(());
            }

            if !self.locations.contains_key(&location) {
                let location_frames = self.intern_location(location)?;
                self.locations.insert(location, location_frames);
            }
            frames.extend_from_slice(&self.locations[&location]);
            Ok(())
        })?;

        self.budget.charge_bytes(size_of_val(frames.as_slice()))?;
        frames.reverse();
        let stack = self.profile.intern_stack(&frames)?;
        self.stacks.insert(index, stack);
        Ok(stack)
    }

    /// Returns the frames of a `Location`, innermost first. All lines but the last are inlined calls.
    fn intern_location(&mut self, index: u64) -> Result<Vec<FrameId>, Error> {
        let location = self.dictionary.entry(DictionaryTable::Location, index, self.budget)?;
        let [mapping_index] = read_fields(location)?;

        let mut lines: Vec<&[u8]> = Vec::new();
        for_each_message::<Error>(location, 3, |line| {
            if lines.len() <= self.max_stack_depth {
                lines.push(line);
            }
            Ok(())
        })?;
        if lines.is_empty() {
            lines.push(&[]);
        }

        let mut frames = Vec::with_capacity(lines.len());
        for (position, line) in lines.iter().enumerate() {
            let [function_index, line] = read_fields(line)?;
            let function =
                self.dictionary.entry(DictionaryTable::Function, function_index.number(), self.budget)?;
            let [name, system_name, file] = read_fields(function)?;

            let mut name = self.dictionary.string(name.number(), self.budget)?;
            if name.is_empty() {
                name = self.dictionary.string(system_name.number(), self.budget)?;
            }
            if name.is_empty() {
                let mapping =
                    self.dictionary.entry(DictionaryTable::Mapping, mapping_index.number(), self.budget)?;
                let [_, _, _, binary] = read_fields(mapping)?;
                name = Cow::Owned(unsymbolized_name(&self.dictionary.string(binary.number(), self.budget)?));
            }

            let file = self.dictionary.string(file.number(), self.budget)?;
            let line = u32::try_from(line.number()).unwrap_or(0);
            let is_inlined = position + 1 < lines.len();
            frames.push(self.profile.intern_frame(Frame {
                function: &name,
                file: &file,
                line,
                is_inlined,
            })?);
        }
        Ok(frames)
    }
}

/// Returns the sum of a sample's values. A sample without values counts 1 per timestamp.
fn sample_value(sample: &[u8]) -> Result<u64, Error> {
    let mut sum: Option<u64> = None;
    for_each_varint(sample, 4, |value| {
        if value.cast_signed() < 0 {
            return Err(Error::Invalid(format!("sample has the negative value {}", value.cast_signed())));
        }
        sum = Some(sum.unwrap_or(0).saturating_add(value));
        Ok(())
    })?;

    let timestamps: u64 = ProtoFields(sample)
        .map(|field| match field {
            (5, WireValue::Bytes(packed)) => packed.len() as u64 / 8,
            (5, WireValue::Fixed64(_)) => 1,
            _ => 0,
        })
        .sum();

    // Before version 1.10, the values were field 2. Accepting such samples would silently store nothing.
    sum.or((timestamps > 0).then_some(timestamps)).ok_or_else(|| {
        Error::Invalid("sample has neither values nor timestamps; use OTLP 1.10 or later".to_owned())
    })
}

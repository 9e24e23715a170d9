//! Decodes speedscope files, as written by py-spy, rbspy and dotnet-trace.
//!
//! A file has a table of frames and one profile per thread. A sampled profile lists stacks and their weights,
//! and an evented profile lists the times at which frames open and close. The order of members is arbitrary,
//! so the decoder locates them first and then reads them in place.

use std::borrow::Cow;

use tricord_profile::{Frame, FrameId, ProfileType};

use super::params::UploadParams;
use super::{DecodedProfile, ProfileLimits};
use crate::decode::json::{JsonReader, JsonToken};
use crate::decode::labels::truncate_for_message;
use crate::error::Error;

/// The label with the name of a profile, which is usually its thread. Pyroscope uses the same label.
const NAME_LABEL: &str = "profile_name";

/// Decodes a speedscope file. `named_type` is the type that the suffix of the application name selects, and
/// applies to the profiles whose unit fits it.
///
/// # Errors
/// [`Error::Invalid`] if the file is malformed. [`Error::EmptyRequest`] if it has no profiles.
/// [`Error::TooLarge`] at a limit.
pub fn decode(
    body: &[u8],
    named_type: Option<&ProfileType>,
    params: &UploadParams,
    limits: ProfileLimits,
) -> Result<DecodedProfile, Error> {
    limits.check_size(body.len())?;
    let text = String::from_utf8_lossy(body);
    let [shared, profiles] = find_members(&text, ["shared", "profiles"])?;
    let [frames] = find_members(shared, ["frames"])?;

    let profile_count = elements(profiles, "profiles")?.take(2).count();
    if profile_count == 0 {
        return Err(Error::EmptyRequest("speedscope file contains no profiles".to_owned()));
    }

    // As in Pyroscope, the time of several threads is wall-clock time.
    let time_type = match profile_count {
        1 => ProfileType::cpu(),
        _ => ProfileType::new("wall", "wall", "nanoseconds", "wall", "nanoseconds"),
    };
    let type_id = named_type.map_or("", ProfileType::as_str);
    let upload = params.to_upload(&[body, type_id.as_bytes()], 0, 0);
    let mut decoder = FileDecoder {
        profile: DecodedProfile::new(upload, limits),
        limits,
        named_type,
        time_type,
        period_ns: 1e9 / f64::from(params.sample_rate_hz.max(1)),
        frames: Vec::new(),
        stack: Vec::new(),
    };

    for frame in elements(frames, "shared.frames")? {
        decoder.add_frame(frame?)?;
    }
    for profile in elements(profiles, "profiles")? {
        decoder.add_profile(profile?)?;
    }
    Ok(decoder.profile)
}

/// The properties that all samples of one profile share.
struct SampleTarget<'a> {
    type_index: usize,
    /// The factor that converts the profile's unit to the unit of the type.
    scale: f64,
    name: Cow<'a, str>,
}

struct FileDecoder<'a> {
    profile: DecodedProfile,
    limits: ProfileLimits,
    named_type: Option<&'a ProfileType>,
    /// The type of profiles that measure time, unless `named_type` applies.
    time_type: ProfileType,
    /// The time that one sample of a profile without a unit represents.
    period_ns: f64,
    /// The frames by their index in the file.
    frames: Vec<FrameId>,
    /// The current stack, outermost first.
    stack: Vec<FrameId>,
}

impl FileDecoder<'_> {
    fn add_frame(&mut self, object: &str) -> Result<(), Error> {
        let [name, file, line] = find_members(object, ["name", "file", "line"])?;
        let function = parse_string(name).ok_or_else(|| invalid("a frame has no name"))?;
        let file = parse_string(file).unwrap_or_default();

        let frame =
            Frame { function: &function, file: &file, line: line.parse().unwrap_or(0), is_inlined: false };
        self.frames.push(self.profile.intern_frame(frame)?);
        Ok(())
    }

    fn add_profile(&mut self, object: &str) -> Result<(), Error> {
        let names = ["type", "name", "unit", "samples", "weights", "events", "endValue"];
        let [kind, name, unit, samples, weights, events, end] = find_members(object, names)?;

        let (profile_type, scale) = self.select_type(&parse_string(unit).unwrap_or_default())?;
        let type_index = self.profile.add_type(profile_type)?;
        let target = SampleTarget { type_index, scale, name: parse_string(name).unwrap_or_default() };

        self.stack.clear();
        match parse_string(kind).as_deref() {
            Some("sampled") => self.add_samples(&target, samples, weights),
            Some("evented") => self.add_events(&target, events, end),
            _ => Err(invalid("the type of a profile is neither sampled nor evented")),
        }
    }

    /// Returns the type of a profile with `unit`, and the factor that converts its values.
    fn select_type(&self, unit: &str) -> Result<(ProfileType, f64), Error> {
        let named_type = |unit: &str| self.named_type.filter(|named| named.unit() == unit).cloned();

        // Weights without a unit are counts, as in folded stacks.
        if let Some(named) = self.named_type
            && unit == "none"
            && !matches!(named.sample_type(), "cpu" | "wall")
        {
            return Ok((named.clone(), 1.0));
        }

        let unit_ns = match unit {
            "nanoseconds" => 1.0,
            "microseconds" => 1e3,
            "milliseconds" => 1e6,
            "seconds" => 1e9,
            "none" => self.period_ns,
            "bytes" => {
                let default_type = ProfileType::new("memory", "samples", "bytes", "", "");
                return Ok((named_type("bytes").unwrap_or(default_type), 1.0));
            }
            other => return Err(invalid(format!("unknown unit {:?}", truncate_for_message(other)))),
        };
        Ok((named_type("nanoseconds").unwrap_or_else(|| self.time_type.clone()), unit_ns))
    }

    fn add_samples(&mut self, target: &SampleTarget<'_>, samples: &str, weights: &str) -> Result<(), Error> {
        let mismatch = || invalid("a profile has different numbers of samples and weights");

        let mut weights = elements(weights, "weights")?;
        for sample in elements(samples, "samples")? {
            self.stack.clear();
            for index in elements(sample?, "a sample")? {
                self.push_frame(index?)?;
            }

            let weight = weights.next().ok_or_else(mismatch)??;
            self.add_stack(target, parse_number(weight, "a weight")?)?;
        }

        if weights.next().is_some() { Err(mismatch()) } else { Ok(()) }
    }

    /// Attributes the time between two events to the frames that are open. Frames that are still open after
    /// the last event close at `end`.
    fn add_events(&mut self, target: &SampleTarget<'_>, events: &str, end: &str) -> Result<(), Error> {
        let mut previous_time = 0.0;
        for event in elements(events, "events")? {
            let [kind, time, index] = find_members(event?, ["type", "at", "frame"])?;
            let time = parse_number(time, "the time of an event")?;
            if !self.stack.is_empty() {
                self.add_stack(target, time - previous_time)?;
            }
            previous_time = time;

            match parse_string(kind).as_deref() {
                Some("O") => self.push_frame(index)?,
                Some("C") => self.pop_frame(index)?,
                _ => return Err(invalid("the type of an event is neither O nor C")),
            }
        }

        if self.stack.is_empty() {
            return Ok(());
        }
        self.add_stack(target, parse_number(end, "endValue")? - previous_time)
    }

    fn find_frame(&self, index: &str) -> Result<FrameId, Error> {
        let frame = index.parse::<usize>().ok().and_then(|index| self.frames.get(index)).copied();
        frame.ok_or_else(|| invalid(format!("frame {:?} is not defined", truncate_for_message(index))))
    }

    fn push_frame(&mut self, index: &str) -> Result<(), Error> {
        let frame = self.find_frame(index)?;
        self.stack.push(frame);
        self.limits.check_stack_depth(self.stack.len())
    }

    fn pop_frame(&mut self, index: &str) -> Result<(), Error> {
        let frame = self.find_frame(index)?;
        if self.stack.pop() != Some(frame) {
            return Err(invalid("an event closes a frame that is not the innermost open frame"));
        }
        Ok(())
    }

    /// Adds a sample with the current stack.
    fn add_stack(&mut self, target: &SampleTarget<'_>, weight: f64) -> Result<(), Error> {
        if weight < 0.0 {
            return Err(invalid("a weight is negative, or events are out of order"));
        }

        let value = (weight * target.scale).round() as u64;
        if value == 0 {
            return Ok(());
        }

        let stack = self.profile.intern_stack(&self.stack)?;
        self.profile.add_sample(target.type_index, stack, value, None, &[(NAME_LABEL, &*target.name)])
    }
}

fn invalid(reason: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("invalid speedscope file: {reason}"))
}

/// Returns the JSON text of the members `names` of an object. A missing member is empty.
fn find_members<'a, const N: usize>(object: &'a str, names: [&str; N]) -> Result<[&'a str; N], Error> {
    let mut json = JsonReader::new(object);
    if json.next_token() != Ok(JsonToken::Object) {
        return Err(invalid(format!("expected a JSON object with {}", names.join(", "))));
    }

    let mut members = [""; N];
    let mut is_first = true;
    while let Some(key) = json.next_member(&mut is_first)? {
        let key = key.unescape();
        let value = json.skip_value()?;
        if let Some(index) = names.iter().position(|name| key == *name) {
            members[index] = value;
        }
    }

    json.expect_end()?;
    Ok(members)
}

/// Iterates over the JSON text of the elements of an array. The caller must stop at the first error.
fn elements<'a>(
    array: &'a str,
    name: &'static str,
) -> Result<impl Iterator<Item = Result<&'a str, Error>>, Error> {
    let mut json = JsonReader::new(array);
    if json.next_token() != Ok(JsonToken::Array) {
        return Err(invalid(format!("{name} is not an array")));
    }

    let mut is_first = true;
    Ok(std::iter::from_fn(move || match json.next_element(&mut is_first) {
        Ok(true) => Some(json.skip_value().map_err(Error::from)),
        Ok(false) => None,
        Err(error) => Some(Err(Error::from(error))),
    }))
}

/// Returns `None` if the JSON text is not a string.
fn parse_string(text: &str) -> Option<Cow<'_, str>> {
    match JsonReader::new(text).next_token() {
        Ok(JsonToken::String(string)) => Some(string.unescape()),
        _ => None,
    }
}

/// Parses a finite number, which may be quoted.
fn parse_number(text: &str, name: &str) -> Result<f64, Error> {
    let number = text.trim_matches('"').parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or_else(|| invalid(format!("{name} is not a number")))
}

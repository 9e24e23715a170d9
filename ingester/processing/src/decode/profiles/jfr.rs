//! Decodes Java Flight Recorder (JFR) recordings, as written by the JDK and by async-profiler.
//!
//! A recording is a sequence of chunks. Each chunk defines its own classes (`metadata`) and constant pools
//! (`chunk`), and its events refer to stack traces in these pools. The decoder reads a chunk three times: to
//! index the constants, to apply the settings, and to turn events into samples. Type IDs and function names
//! match Pyroscope's, because dashboards depend on them.
//!
//! The crate `jfrs` is not used, because it allocates whatever size the input declares and recurses without a
//! limit; see docs/internals/decisions.md.

mod chunk;
mod cursor;
mod labels;
mod metadata;

use foldhash::HashMap;
use tricord_profile::{Frame, FrameId, ProfileType, SpanRef, StackId};

use self::chunk::{JfrChunk, ThreadState};
use self::cursor::Cursor;
use self::labels::LabelContexts;
use self::metadata::{ClassKind, EventKind, FieldName, Record};
use super::{DecodedProfile, ProfileLimits, ProfileSink, ProfileUpload};
use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

const WALL: &str = "wall:wall:nanoseconds:wall:nanoseconds";
const LIVE_OBJECTS: &str = "memory:live:count:objects:count";

/// The type IDs for the number of events and for their size or duration.
type TypePair = [&'static str; 2];

const IN_NEW_TLAB: TypePair = [
    "memory:alloc_in_new_tlab_objects:count:space:bytes",
    "memory:alloc_in_new_tlab_bytes:bytes:space:bytes",
];
const OUTSIDE_TLAB: TypePair = [
    "memory:alloc_outside_tlab_objects:count:space:bytes",
    "memory:alloc_outside_tlab_bytes:bytes:space:bytes",
];
const ALLOCATION_SAMPLE: TypePair =
    ["memory:alloc_sample_objects:count:space:bytes", "memory:alloc_sample_bytes:bytes:space:bytes"];
const MALLOC: TypePair = ["memory:malloc_objects:count::", "memory:malloc_bytes:bytes::"];
const MUTEX: TypePair = ["mutex:contentions:count:mutex:count", "mutex:delay:nanoseconds:mutex:count"];
const BLOCK: TypePair = ["block:contentions:count:block:count", "block:delay:nanoseconds:block:count"];

/// Decodes a recording and the optional `labels` part of Pyroscope's Java SDK. Both must be decompressed.
///
/// # Errors
/// [`Error::Invalid`] if either part is malformed, and [`Error::TooLarge`] if the upload exceeds a limit.
pub fn decode(
    recording: &[u8],
    labels: Option<&[u8]>,
    upload: &ProfileUpload,
    limits: ProfileLimits,
    sink: &mut dyn ProfileSink,
) -> Result<(), Error> {
    let labels = labels.unwrap_or_default();
    limits.check_size(recording.len() + labels.len())?;
    let mut budget = ExpansionBudget::new(limits.max_bytes);
    let contexts = LabelContexts::parse(labels, &mut budget)?;

    let mut decoder = RecordingDecoder {
        profile: DecodedProfile::new(upload.clone(), limits),
        contexts,
        budget,
        max_stack_depth: limits.max_stack_depth,
        default_period_ns: 1_000_000_000 / u64::from(upload.sample_rate_hz.max(1)),
        recorded_period_ns: None,
        is_timer_event: true,
        is_wall_event: false,
        wall_period_ns: None,
        types: HashMap::default(),
        frames: HashMap::default(),
        stacks: HashMap::default(),
    };

    let mut input = Cursor(recording);
    loop {
        let chunk = JfrChunk::read(&mut input, &mut decoder.budget)?;
        decoder.add_chunk(&chunk)?;
        if input.0.is_empty() {
            return sink.push_profile(decoder.profile);
        }
    }
}

/// Parses a period such as `20 ms`, or a number of nanoseconds. Returns `None` for 0 and for words such as
/// `off`.
fn parse_period_ns(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit_ns: u64 = match unit.trim() {
        "" | "ns" => 1,
        "us" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(unit_ns).filter(|period_ns| *period_ns > 0)
}

/// Turns the events of a recording into samples.
struct RecordingDecoder<'a> {
    profile: DecodedProfile,
    contexts: LabelContexts<'a>,
    budget: ExpansionBudget,
    max_stack_depth: usize,
    /// The time that one execution sample represents, unless the recording states it.
    default_period_ns: u64,
    /// The period of execution samples in the recording's settings.
    recorded_period_ns: Option<u64>,
    /// Whether async-profiler's main event is a timer, so that its `interval` is in nanoseconds.
    is_timer_event: bool,
    /// Whether async-profiler's main event is `wall`, so that it samples sleeping threads too.
    is_wall_event: bool,
    /// The interval of async-profiler's `wall` option, which adds wall-clock samples to another event.
    wall_period_ns: Option<u64>,
    types: HashMap<&'static str, usize>,
    /// The frames of the current chunk, by method key and line.
    frames: HashMap<(u64, u32), FrameId>,
    /// The stacks of the current chunk, by key.
    stacks: HashMap<u64, StackId>,
}

impl RecordingDecoder<'_> {
    fn add_chunk(&mut self, chunk: &JfrChunk<'_>) -> Result<(), Error> {
        // Clearing would take time in proportion to the largest chunk so far.
        (self.frames, self.stacks) = (HashMap::default(), HashMap::default());

        // The JDK writes events per thread, so samples can precede their settings.
        self.add_events(chunk, |kind| kind == EventKind::ActiveSetting)?;
        self.add_events(chunk, |kind| kind != EventKind::ActiveSetting)
    }

    fn add_events(&mut self, chunk: &JfrChunk<'_>, is_selected: fn(EventKind) -> bool) -> Result<(), Error> {
        let mut events = chunk.events;
        while !events.0.is_empty() {
            let (class_id, mut fields) = events.event()?;
            let Some(class) = chunk.metadata.find_class(class_id) else { continue };
            if let ClassKind::Event(kind) = class.kind
                && is_selected(kind)
            {
                self.add_event(chunk, kind, &chunk.metadata.read_record(class, &mut fields)?)?;
            }
        }
        Ok(())
    }

    fn add_event<'c>(
        &mut self,
        chunk: &JfrChunk<'c>,
        kind: EventKind,
        event: &Record<'c>,
    ) -> Result<(), Error> {
        // The fields are signed. A negative duration can result from clocks that differ between processors.
        let amount = |name: FieldName| event.number(name).cast_signed().max(0).cast_unsigned();
        let ([count_type, amount_type], value) = match kind {
            EventKind::ActiveSetting => return self.apply_setting(chunk, event),
            EventKind::ExecutionSample => return self.add_time(chunk, event, 1, false),
            EventKind::WallClockSample => {
                return self.add_time(chunk, event, amount(FieldName::Samples), true);
            }
            EventKind::LiveObject => return self.add_sample(chunk, event, LIVE_OBJECTS, 1),
            EventKind::AllocationInNewTlab => (IN_NEW_TLAB, amount(FieldName::TlabSize)),
            EventKind::AllocationOutsideTlab => (OUTSIDE_TLAB, amount(FieldName::Size)),
            EventKind::AllocationSample => (ALLOCATION_SAMPLE, amount(FieldName::Size)),
            EventKind::Malloc => (MALLOC, amount(FieldName::Size)),
            EventKind::MonitorEnter => (MUTEX, chunk.ticks_to_ns(amount(FieldName::Duration))),
            EventKind::ThreadPark => (BLOCK, chunk.ticks_to_ns(amount(FieldName::Duration))),
        };

        self.add_sample(chunk, event, count_type, 1)?;
        self.add_sample(chunk, event, amount_type, value)
    }

    /// Reads a setting of the JDK or an option of async-profiler.
    fn apply_setting<'c>(&mut self, chunk: &JfrChunk<'c>, event: &Record<'c>) -> Result<(), Error> {
        let name = chunk.resolve_string(event.string(FieldName::Name));
        let value = chunk.resolve_string(event.string(FieldName::Value));
        let event_class = chunk.metadata.find_class(event.number(FieldName::Id));
        let is_for_samples =
            event_class.is_some_and(|class| class.kind == ClassKind::Event(EventKind::ExecutionSample));

        match &*name {
            "event" => {
                self.is_wall_event = value == "wall";
                self.is_timer_event =
                    matches!(&*value, "" | "cpu" | "cpu-clock" | "ctimer" | "itimer" | "wall");
            }
            "period" if is_for_samples => {
                self.recorded_period_ns = parse_period_ns(&value).or(self.recorded_period_ns);
            }
            "interval" if is_for_samples => {
                self.recorded_period_ns = parse_period_ns(&value).filter(|_| self.is_timer_event);
            }
            "wall" => self.wall_period_ns = value.parse::<u64>().ok(),
            _ => {}
        }
        self.budget.charge_bytes(name.len() + value.len())
    }

    /// Adds `count` sampling periods of CPU time, wall-clock time or both.
    fn add_time(
        &mut self,
        chunk: &JfrChunk<'_>,
        event: &Record<'_>,
        count: u64,
        is_wall_sample: bool,
    ) -> Result<(), Error> {
        let state = chunk.thread_state(event.number(FieldName::State), &mut self.budget)?;
        // If async-profiler does not batch wall-clock samples, only their state distinguishes them.
        let is_wall = is_wall_sample
            || self.is_wall_event
            || (self.wall_period_ns.is_some() && state != ThreadState::Default);
        let wall_period_ns = self.wall_period_ns.filter(|period| is_wall && *period > 0);
        let period_ns = wall_period_ns.or(self.recorded_period_ns).unwrap_or(self.default_period_ns);
        let time_ns = count.saturating_mul(period_ns);

        if is_wall {
            self.add_sample(chunk, event, WALL, time_ns)?;
        }
        // Running threads in wall-clock samples count as CPU time unless a CPU timer measures them too.
        if state != ThreadState::Sleeping && (!is_wall || self.is_wall_event) {
            self.add_sample(chunk, event, ProfileType::CPU, time_ns)?;
        }
        Ok(())
    }

    fn add_sample(
        &mut self,
        chunk: &JfrChunk<'_>,
        event: &Record<'_>,
        type_id: &'static str,
        value: u64,
    ) -> Result<(), Error> {
        let type_index = self.intern_type(type_id)?;
        let stack = self.intern_stack(chunk, event.number(FieldName::StackTrace))?;
        let span_id = event.number(FieldName::SpanId);
        let span = (span_id != 0).then(|| SpanRef { span_id: span_id.to_be_bytes(), ..SpanRef::default() });
        let context_id = event.number(FieldName::ContextId);
        let span_name_id = event.number(FieldName::SpanName);
        let labels = self.contexts.resolve(context_id, span_name_id, &mut self.budget)?;
        self.profile.add_sample(type_index, stack, value, span, &labels)
    }

    fn intern_type(&mut self, id: &'static str) -> Result<usize, Error> {
        if let Some(index) = self.types.get(id) {
            return Ok(*index);
        }
        let profile_type =
            ProfileType::parse(id).ok_or_else(|| Error::Internal(format!("invalid profile type {id}")))?;
        let index = self.profile.add_type(profile_type)?;
        self.types.insert(id, index);
        Ok(index)
    }

    fn intern_stack(&mut self, chunk: &JfrChunk<'_>, key: u64) -> Result<StackId, Error> {
        if let Some(stack) = self.stacks.get(&key) {
            return Ok(*stack);
        }
        self.budget.charge_entry()?;
        // One frame more than the limit is enough for the profile to reject the stack.
        let mut positions = chunk.stack_frames(key, self.max_stack_depth.saturating_add(1))?;
        if positions.is_empty() {
            // No method has this key, so the event keeps its value under an unknown function.
            positions.push((u64::MAX, 0));
        }
        let mut frames = Vec::with_capacity(positions.len());
        for (method, line) in positions.into_iter().rev() {
            frames.push(self.intern_frame(chunk, method, line)?);
        }
        let stack = self.profile.intern_stack(&frames)?;
        self.stacks.insert(key, stack);
        Ok(stack)
    }

    fn intern_frame(&mut self, chunk: &JfrChunk<'_>, method: u64, line: u32) -> Result<FrameId, Error> {
        if let Some(frame) = self.frames.get(&(method, line)) {
            return Ok(*frame);
        }
        self.budget.charge_entry()?;
        let function = chunk.function_name(method, &mut self.budget)?;
        let frame = self.profile.intern_frame(Frame { function: &function, line, ..Frame::default() })?;
        self.frames.insert((method, line), frame);
        Ok(frame)
    }
}

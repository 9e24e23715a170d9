//! A chunk of a JFR recording: its header, classes and constant pools.

use std::borrow::Cow;

use foldhash::HashMap;
use tricord_profile::unsymbolized_name;

use super::cursor::{Cursor, EncodedString, malformed};
use super::metadata::{ClassKind, FieldName, Metadata, ObjectArray};
use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

const MAGIC: &[u8] = b"FLR\0";
const HEADER_BYTES: u64 = 68;
/// The event that holds constant pools.
const CHECKPOINT_EVENT_ID: u64 = 1;
/// In the names of generated classes, these are followed by a number or address that differs between
/// processes.
const GENERATED_CLASS_MARKERS: [&str; 3] =
    ["$$Lambda", "$$EnhancerBySpringCGLIB$$", "/GeneratedMethodAccessor"];

/// The state of a sampled thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ThreadState {
    /// async-profiler's state for the samples of a CPU timer.
    Default,
    Sleeping,
    Other,
}

/// The constants that samples refer to, by key.
#[derive(Debug, Default)]
struct ConstantPools<'a> {
    strings: HashMap<u64, EncodedString<'a>>,
    symbols: HashMap<u64, EncodedString<'a>>,
    thread_states: HashMap<u64, EncodedString<'a>>,
    /// The symbol of each class name.
    classes: HashMap<u64, u64>,
    /// The class of each method, and the symbol of its name.
    methods: HashMap<u64, (u64, u64)>,
    /// The frames of each stack trace, innermost first.
    stack_traces: HashMap<u64, Option<ObjectArray<'a>>>,
}

/// A self-contained part of a recording. Class IDs and constant keys are valid only within their chunk.
#[derive(Debug)]
pub(super) struct JfrChunk<'a> {
    pub(super) metadata: Metadata,
    /// All events, including the metadata and checkpoints.
    pub(super) events: Cursor<'a>,
    ticks_per_second: u64,
    pools: ConstantPools<'a>,
}

impl<'a> JfrChunk<'a> {
    /// Reads the next chunk of `recording`, and indexes its constants.
    pub(super) fn read(recording: &mut Cursor<'a>, budget: &mut ExpansionBudget) -> Result<Self, Error> {
        let mut header = Cursor(recording.0.strip_prefix(MAGIC).ok_or_else(|| malformed("no chunk header"))?);
        let major = header.fixed(2)?;
        let minor = header.fixed(2)?;
        if !matches!(major, 1 | 2) {
            return Err(Error::Invalid(format!(
                "unsupported JFR version {major}.{minor}; use version 1 or 2"
            )));
        }

        let size = header.fixed(8)?;
        let _checkpoint_offset = header.fixed(8)?;
        let metadata_offset = header.fixed(8)?;
        // The start time, duration and start ticks.
        header.bytes(24)?;
        let ticks_per_second = header.fixed(8)?;
        if ticks_per_second == 0 {
            return Err(malformed("chunk has no clock frequency"));
        }

        let bytes = recording.bytes(size)?;
        let mut events = Cursor(bytes);
        let mut metadata = Cursor(bytes);
        events.bytes(HEADER_BYTES)?;
        metadata.bytes(metadata_offset)?;
        let metadata = Metadata::parse(metadata, budget)?;
        let mut chunk = Self { metadata, events, ticks_per_second, pools: ConstantPools::default() };

        // Checkpoints also link to each other, but a sequential scan cannot loop or read a byte twice.
        while !events.0.is_empty() {
            if let (CHECKPOINT_EVENT_ID, checkpoint) = events.event()? {
                chunk.read_checkpoint(checkpoint, budget)?;
            }
        }
        Ok(chunk)
    }

    fn read_checkpoint(&mut self, mut input: Cursor<'a>, budget: &mut ExpansionBudget) -> Result<(), Error> {
        // The start time, duration and offset of the previous checkpoint, then the checkpoint's type.
        input.skip_varints(3)?;
        input.bytes(1)?;

        let pools = &mut self.pools;
        for _ in 0..input.varint()? {
            let class = self.metadata.class(input.varint()?)?;
            for _ in 0..input.varint()? {
                let key = input.varint()?;
                let record = self.metadata.read_record(class, &mut input)?;
                let name = record.number(FieldName::Name);
                let is_new = match class.kind {
                    ClassKind::String => pools.strings.insert(key, record.string(FieldName::Value)).is_none(),
                    ClassKind::Symbol => {
                        pools.symbols.insert(key, record.string(FieldName::String)).is_none()
                    }
                    ClassKind::ThreadState => {
                        pools.thread_states.insert(key, record.string(FieldName::Name)).is_none()
                    }
                    ClassKind::JavaClass => pools.classes.insert(key, name).is_none(),
                    ClassKind::Method => {
                        pools.methods.insert(key, (record.number(FieldName::Type), name)).is_none()
                    }
                    ClassKind::StackTrace => {
                        pools.stack_traces.insert(key, record.objects(FieldName::Frames)).is_none()
                    }
                    _ => false,
                };

                if is_new {
                    budget.charge_entry()?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn ticks_to_ns(&self, ticks: u64) -> u64 {
        let nanoseconds = u128::from(ticks) * 1_000_000_000 / u128::from(self.ticks_per_second);
        u64::try_from(nanoseconds).unwrap_or(u64::MAX)
    }

    /// Decodes a string, which may be in the string pool.
    pub(super) fn resolve_string(&self, string: EncodedString<'a>) -> Cow<'a, str> {
        match string {
            EncodedString::Pooled(key) => self.pools.strings.get(&key).copied().unwrap_or(string).decode(),
            _ => string.decode(),
        }
    }

    pub(super) fn thread_state(&self, key: u64, budget: &mut ExpansionBudget) -> Result<ThreadState, Error> {
        let name =
            self.pools.thread_states.get(&key).map(|name| self.resolve_string(*name)).unwrap_or_default();
        budget.charge_bytes(name.len())?;
        Ok(match &*name {
            "STATE_DEFAULT" => ThreadState::Default,
            "STATE_SLEEPING" => ThreadState::Sleeping,
            _ => ThreadState::Other,
        })
    }

    /// Returns the method key and line of the innermost `limit` frames of a stack trace, innermost first.
    pub(super) fn stack_frames(&self, key: u64, limit: usize) -> Result<Vec<(u64, u32)>, Error> {
        let mut frames = Vec::new();
        let Some(mut array) = self.pools.stack_traces.get(&key).copied().flatten() else { return Ok(frames) };
        let class = self.metadata.class(array.class_id)?;
        for _ in 0..array.length.min(limit as u64) {
            let frame = self.metadata.read_record(class, &mut array.input)?;
            // The line is a 32-bit integer, and -1 in native methods.
            let line = u32::try_from(frame.number(FieldName::LineNumber) as i32).unwrap_or(0);
            frames.push((frame.number(FieldName::Method), line));
        }
        Ok(frames)
    }

    /// Returns a name such as `java/lang/Thread.run`. In async-profiler's native frames, the class is the
    /// library or empty.
    pub(super) fn function_name(&self, method: u64, budget: &mut ExpansionBudget) -> Result<String, Error> {
        let Some((class, name)) = self.pools.methods.get(&method) else { return Ok(unsymbolized_name("")) };
        let symbol = |key: &u64| self.pools.symbols.get(key).map(|symbol| self.resolve_string(*symbol));
        let class = self.pools.classes.get(class).and_then(symbol).unwrap_or_default();
        let name = symbol(name).unwrap_or_default();
        budget.charge_bytes(class.len() + name.len())?;
        let stable_length =
            GENERATED_CLASS_MARKERS.iter().find_map(|marker| Some(class.find(*marker)? + marker.len()));
        Ok(match stable_length {
            Some(length) => format!("{}_.{name}", &class[..length]),
            None if name.is_empty() => unsymbolized_name(&class),
            None if class.is_empty() => name.into_owned(),
            None => format!("{class}.{name}"),
        })
    }
}

//! The class definitions of a JFR chunk, which give the layout of its events and constants.

use foldhash::HashMap;

use super::cursor::{Cursor, EncodedString, malformed};
use crate::decode::expansion_budget::ExpansionBudget;
use crate::error::Error;

const METADATA_EVENT_ID: u64 = 0;
/// Maximum nesting of objects that are stored inline. The JDK nests only the frames of a stack trace.
const MAX_NESTING_DEPTH: usize = 8;

/// The events that contribute to profiles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EventKind {
    ActiveSetting,
    ExecutionSample,
    WallClockSample,
    AllocationInNewTlab,
    AllocationOutsideTlab,
    AllocationSample,
    MonitorEnter,
    ThreadPark,
    LiveObject,
    Malloc,
}

/// The meaning of a class, by its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ClassKind {
    /// A primitive of this many bytes.
    Fixed(u8),
    Varint,
    String,
    Symbol,
    JavaClass,
    Method,
    StackTrace,
    ThreadState,
    Event(EventKind),
    Other,
}

impl ClassKind {
    fn from_name(name: &str) -> Self {
        match name {
            "boolean" | "byte" => Self::Fixed(1),
            "float" => Self::Fixed(4),
            "double" => Self::Fixed(8),
            "char" | "short" | "int" | "long" => Self::Varint,
            "java.lang.String" => Self::String,
            "java.lang.Class" => Self::JavaClass,
            "jdk.types.Symbol" => Self::Symbol,
            "jdk.types.Method" => Self::Method,
            "jdk.types.StackTrace" => Self::StackTrace,
            "jdk.types.ThreadState" => Self::ThreadState,
            "jdk.ActiveSetting" => Self::Event(EventKind::ActiveSetting),
            "jdk.ExecutionSample" => Self::Event(EventKind::ExecutionSample),
            "profiler.WallClockSample" => Self::Event(EventKind::WallClockSample),
            "jdk.ObjectAllocationInNewTLAB" => Self::Event(EventKind::AllocationInNewTlab),
            "jdk.ObjectAllocationOutsideTLAB" => Self::Event(EventKind::AllocationOutsideTlab),
            "jdk.ObjectAllocationSample" => Self::Event(EventKind::AllocationSample),
            "jdk.JavaMonitorEnter" => Self::Event(EventKind::MonitorEnter),
            "jdk.ThreadPark" => Self::Event(EventKind::ThreadPark),
            "profiler.LiveObject" => Self::Event(EventKind::LiveObject),
            "profiler.Malloc" => Self::Event(EventKind::Malloc),
            _ => Self::Other,
        }
    }
}

/// The names of the fields that the decoder uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum FieldName {
    Id,
    Name,
    String,
    Value,
    Type,
    Frames,
    Method,
    LineNumber,
    StackTrace,
    State,
    Samples,
    Duration,
    TlabSize,
    /// `allocationSize`, `weight` or `size`, depending on the event.
    Size,
    ContextId,
    SpanId,
    SpanName,
    /// Any other field. Must be the last variant.
    Other,
}

impl FieldName {
    fn from_name(name: &str) -> Self {
        match name {
            "id" => Self::Id,
            "name" => Self::Name,
            "string" => Self::String,
            "value" => Self::Value,
            "type" => Self::Type,
            "frames" => Self::Frames,
            "method" => Self::Method,
            "lineNumber" => Self::LineNumber,
            "stackTrace" => Self::StackTrace,
            "state" => Self::State,
            "samples" => Self::Samples,
            "duration" => Self::Duration,
            "tlabSize" => Self::TlabSize,
            "allocationSize" | "weight" | "size" => Self::Size,
            "contextId" => Self::ContextId,
            "spanId" => Self::SpanId,
            "spanName" => Self::SpanName,
            _ => Self::Other,
        }
    }
}

#[derive(Debug)]
struct FieldLayout {
    name: FieldName,
    class_id: u64,
    /// Whether the field holds a key in the constant pool of its class.
    is_pooled: bool,
    is_array: bool,
}

/// A class with its fields in encoded order.
#[derive(Debug)]
pub(super) struct ClassLayout {
    pub(super) kind: ClassKind,
    fields: Vec<FieldLayout>,
}

/// Encoded objects of one class.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObjectArray<'a> {
    pub(super) class_id: u64,
    pub(super) length: u64,
    pub(super) input: Cursor<'a>,
}

#[derive(Clone, Copy, Debug)]
enum FieldValue<'a> {
    /// An integer or a constant pool key.
    Number(u64),
    String(EncodedString<'a>),
    Objects(ObjectArray<'a>),
}

/// The fields of an event or constant. A field that is missing or has another type is 0 or empty.
#[derive(Debug)]
pub(super) struct Record<'a>([FieldValue<'a>; FieldName::Other as usize + 1]);

impl<'a> Record<'a> {
    pub(super) fn number(&self, name: FieldName) -> u64 {
        if let FieldValue::Number(number) = self.0[name as usize] { number } else { 0 }
    }

    pub(super) fn string(&self, name: FieldName) -> EncodedString<'a> {
        if let FieldValue::String(string) = self.0[name as usize] { string } else { EncodedString::Utf8(&[]) }
    }

    pub(super) fn objects(&self, name: FieldName) -> Option<ObjectArray<'a>> {
        if let FieldValue::Objects(objects) = self.0[name as usize] { Some(objects) } else { None }
    }
}

/// The classes of a chunk, by ID.
#[derive(Debug)]
pub(super) struct Metadata {
    classes: HashMap<u64, ClassLayout>,
}

impl Metadata {
    /// Parses the metadata event at the start of `input`: a string table, and a tree of elements in preorder.
    pub(super) fn parse(mut input: Cursor<'_>, budget: &mut ExpansionBudget) -> Result<Self, Error> {
        let (event_id, mut input) = input.event()?;
        if event_id != METADATA_EVENT_ID {
            return Err(malformed("chunk header does not point to metadata"));
        }
        // The start time, duration and metadata ID.
        input.skip_varints(3)?;

        let mut strings = Vec::new();
        for _ in 0..input.varint()? {
            budget.charge_entry()?;
            strings.push(input.string()?.decode());
        }
        let lookup = |index: u64| {
            let string = usize::try_from(index).ok().and_then(|index| strings.get(index));
            string.map(|string| &**string).ok_or_else(|| malformed("metadata string index is out of range"))
        };

        let mut classes: Vec<(u64, ClassLayout)> = Vec::new();
        let mut unread_elements = 1u64;
        while unread_elements > 0 {
            let element = lookup(input.varint()?)?;
            let mut name = "";
            let mut id = "";
            let mut is_pooled = false;
            let mut is_array = false;
            for _ in 0..input.varint()? {
                let key = lookup(input.varint()?)?;
                let value = lookup(input.varint()?)?;
                match (element, key) {
                    (_, "name") => name = value,
                    ("class", "id") | ("field", "class") => id = value,
                    (_, "constantPool") => is_pooled = value == "true",
                    (_, "dimension") => is_array = value != "0",
                    _ => {}
                }
            }

            unread_elements = (unread_elements - 1).saturating_add(input.varint()?);
            if !matches!(element, "class" | "field") {
                continue;
            }

            budget.charge_entry()?;
            budget.charge_bytes(id.len())?;
            let class_id = id.parse::<u64>().map_err(|_| malformed("class ID is not a number"))?;
            if element == "class" {
                classes
                    .push((class_id, ClassLayout { kind: ClassKind::from_name(name), fields: Vec::new() }));
            } else if let Some((_, class)) = classes.last_mut() {
                let name = FieldName::from_name(name);
                class.fields.push(FieldLayout { name, class_id, is_pooled, is_array });
            }
        }

        Ok(Self { classes: classes.into_iter().collect() })
    }

    pub(super) fn class(&self, id: u64) -> Result<&ClassLayout, Error> {
        self.find_class(id).ok_or_else(|| malformed("value has an undefined class"))
    }

    pub(super) fn find_class(&self, id: u64) -> Option<&ClassLayout> {
        self.classes.get(&id)
    }

    /// Reads one value of `class`. A primitive or string is returned as the field [`FieldName::Value`].
    pub(super) fn read_record<'a>(
        &self,
        class: &ClassLayout,
        input: &mut Cursor<'a>,
    ) -> Result<Record<'a>, Error> {
        let mut record = Record([FieldValue::Number(0); FieldName::Other as usize + 1]);
        if let Some(value) = read_primitive(class.kind, input)? {
            record.0[FieldName::Value as usize] = value;
            return Ok(record);
        }

        for field in &class.fields {
            let length = if field.is_array { input.varint()? } else { 1 };
            let start = input.0;
            let scalar = if field.is_array { None } else { self.read_scalar(field, input)? };
            if scalar.is_none() {
                self.skip_values(field, length, input)?;
            }

            let bytes = &start[..start.len() - input.0.len()];
            let objects = ObjectArray { class_id: field.class_id, length, input: Cursor(bytes) };
            record.0[field.name as usize] = scalar.unwrap_or(FieldValue::Objects(objects));
        }
        Ok(record)
    }

    /// Reads one value of `field`. Returns `None` and reads nothing if the value is an inline object.
    fn read_scalar<'a>(
        &self,
        field: &FieldLayout,
        input: &mut Cursor<'a>,
    ) -> Result<Option<FieldValue<'a>>, Error> {
        if !field.is_pooled {
            return read_primitive(self.class(field.class_id)?.kind, input);
        }
        let key = input.varint()?;
        Ok(Some(match self.find_class(field.class_id).map(|class| class.kind) {
            Some(ClassKind::String) => FieldValue::String(EncodedString::Pooled(key)),
            _ => FieldValue::Number(key),
        }))
    }

    /// Skips `count` values of `field`. Objects must have a field and limited depth, so every value takes at
    /// least one byte, and the time is linear in the input.
    fn skip_values(&self, field: &FieldLayout, count: u64, input: &mut Cursor<'_>) -> Result<(), Error> {
        // Per level: the current field, the number of its unread values, and the fields that follow it.
        let mut levels: Vec<(&FieldLayout, u64, &[FieldLayout])> = vec![(field, count, [].as_slice())];
        while let Some((field, count, following)) = levels.pop() {
            let fields = if count == 0 {
                following
            } else {
                levels.push((field, count - 1, following));
                if self.read_scalar(field, input)?.is_some() {
                    continue;
                }
                let fields = self.class(field.class_id)?.fields.as_slice();
                if fields.is_empty() || levels.len() > MAX_NESTING_DEPTH {
                    return Err(malformed("object has no fields or is nested too deeply"));
                }
                fields
            };

            if let Some((first, rest)) = fields.split_first() {
                levels.push((first, if first.is_array { input.varint()? } else { 1 }, rest));
            }
        }
        Ok(())
    }
}

/// Reads a primitive or string. Returns `None` and reads nothing for other classes.
fn read_primitive<'a>(kind: ClassKind, input: &mut Cursor<'a>) -> Result<Option<FieldValue<'a>>, Error> {
    Ok(match kind {
        ClassKind::Fixed(length) => Some(FieldValue::Number(input.fixed(u64::from(length))?)),
        ClassKind::Varint => Some(FieldValue::Number(input.varint()?)),
        ClassKind::String => Some(FieldValue::String(input.string()?)),
        _ => None,
    })
}

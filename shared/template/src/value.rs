//! The values of a template, with the types that Go gives them: what a value may be used for depends on its type.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use tricord_model::{FloatHistogram, Value};

use crate::time::Moment;

/// A text may hold any bytes: `slice` cuts through characters.
pub(crate) type Text = Arc<[u8]>;
pub(crate) type LabelMap = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub(crate) enum Datum {
    /// Nothing at all: prints `<no value>`.
    Missing,
    /// An `interface {}` that holds nothing.
    Nil,
    Bool(bool),
    Whole(i64, Whole),
    Float(f64),
    Text(Text),
    /// What `safeHtml` returns; for Go that is another type than text.
    Html(Text),
    Time(Moment),
    /// `toTime` and `toDuration` return pointers, which are equal only to themselves.
    TimePointer(Rc<Moment>),
    SpanPointer(Rc<i64>),
    Labels(Rc<LabelMap>),
    /// What `args` returns.
    Arguments(Rc<Arguments>),
    /// `sortByLabel` sorts in place, which all variables with the same list see.
    Samples(Rc<RefCell<Vec<Rc<Row>>>>),
    Row(Rc<Row>),
    Histogram(Arc<FloatHistogram>),
    /// The populations of a histogram's buckets.
    Floats(Rc<[f64]>),
    Root(Rc<Root>),
}

/// The types of whole numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whole {
    Int,
    Int64,
    Int32,
    Byte,
    /// A length of time in nanoseconds.
    Span,
    Month,
    Weekday,
}

/// Named arguments. They may hold others, and so on.
#[derive(Debug)]
pub(crate) struct Arguments {
    pub(crate) values: BTreeMap<String, Datum>,
    /// How deep they are nested.
    pub(crate) depth: usize,
}

/// A sample that a query found.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) labels: Rc<LabelMap>,
    pub(crate) value: Datum,
}

/// What `.` is at first.
#[derive(Debug)]
pub(crate) struct Root {
    pub(crate) labels: Rc<LabelMap>,
    pub(crate) external_labels: Rc<LabelMap>,
    pub(crate) external_url: Text,
    pub(crate) value: Datum,
}

impl Whole {
    fn type_name(self) -> &'static str {
        match self {
            Self::Int => "int",
            Self::Int64 => "int64",
            Self::Int32 => "int32",
            Self::Byte => "uint8",
            Self::Span => "time.Duration",
            Self::Month => "time.Month",
            Self::Weekday => "time.Weekday",
        }
    }
}

impl From<Value> for Datum {
    fn from(value: Value) -> Self {
        match value {
            Value::Float(value) => Self::Float(value),
            Value::Histogram(histogram) => Self::Histogram(histogram),
        }
    }
}

impl Datum {
    pub(crate) fn text(text: impl AsRef<[u8]>) -> Self {
        Self::Text(text.as_ref().into())
    }

    pub(crate) fn int(value: i64) -> Self {
        Self::Whole(value, Whole::Int)
    }

    /// A length or a place.
    pub(crate) fn size(value: usize) -> Self {
        Self::int(i64::try_from(value).unwrap_or(i64::MAX))
    }

    /// Go's name for its type.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Missing => "<nil>",
            Self::Nil => "interface {}",
            Self::Bool(_) => "bool",
            Self::Whole(_, whole) => whole.type_name(),
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::Html(_) => "template.HTML",
            Self::Time(_) => "time.Time",
            Self::TimePointer(_) => "*time.Time",
            Self::SpanPointer(_) => "*time.Duration",
            Self::Labels(_) => "map[string]string",
            Self::Arguments(_) => "map[string]interface {}",
            Self::Samples(_) => "template.queryResult",
            Self::Row(_) => "*template.sample",
            Self::Histogram(_) => "*histogram.FloatHistogram",
            Self::Floats(_) => "[]float64",
            Self::Root(_) => {
                "struct { Labels map[string]string; ExternalLabels map[string]string; ExternalURL string; \
                 Value interface {} }"
            }
        }
    }

    pub(crate) fn is_nothing(&self) -> bool {
        matches!(self, Self::Missing | Self::Nil)
    }

    /// What `if` makes of it.
    pub(crate) fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Whole(value, _) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) | Self::Html(text) => !text.is_empty(),
            Self::Labels(map) => !map.is_empty(),
            Self::Arguments(arguments) => !arguments.values.is_empty(),
            Self::Samples(samples) => !samples.borrow().is_empty(),
            Self::Floats(floats) => !floats.is_empty(),
            Self::Time(_)
            | Self::TimePointer(_)
            | Self::SpanPointer(_)
            | Self::Row(_)
            | Self::Histogram(_)
            | Self::Root(_) => true,
        }
    }

    /// What a pointer to a time or to a length of time points to.
    pub(crate) fn pointed(&self) -> Option<Self> {
        match self {
            Self::TimePointer(time) => Some(Self::Time(**time)),
            Self::SpanPointer(span) => Some(Self::Whole(**span, Whole::Span)),
            _ => None,
        }
    }
}

/// Reads bytes as text; each byte that belongs to no character becomes U+FFFD, as in Go.
pub(crate) fn characters(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => {
            let mut text = String::with_capacity(bytes.len() + 8);
            for chunk in bytes.utf8_chunks() {
                text.push_str(chunk.valid());
                text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
            }
            Cow::Owned(text)
        }
    }
}

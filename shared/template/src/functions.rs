//! What a function or a method is: its name, the types of its arguments, and who computes it.

use std::collections::BTreeMap;
use std::rc::Rc;

use regex_automata::meta::Regex;

use crate::budget::{Budget, MAX_TEXT_BYTES};
use crate::time::Moment;
use crate::value::{Datum, Row, Text, Whole};
use crate::{Data, builtin, calendar, host, humanize, pattern, samples, text};

/// The type of an argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Any,
    /// As `Any`, for functions that tell nothing at all from an interface that holds nothing.
    Raw,
    Text,
    Int,
    /// A length of time.
    Span,
    Time,
    Samples,
    Row,
}

impl Kind {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Raw => "reflect.Value",
            Self::Text => "string",
            Self::Int => "int",
            Self::Span => "time.Duration",
            Self::Time => "time.Time",
            Self::Samples => "template.queryResult",
            Self::Row => "*template.sample",
        }
    }
}

/// What functions know beside their arguments.
pub(crate) struct Env<'a> {
    pub(crate) data: &'a Data<'a>,
    /// The constants of the template that are regular expressions.
    pub(crate) patterns: &'a BTreeMap<Text, Regex>,
    pub(crate) budget: Budget,
}

impl Env<'_> {
    /// A text that a function made.
    pub(crate) fn text(&self, text: impl AsRef<[u8]>) -> Result<Datum, String> {
        let text = text.as_ref();
        if text.len() > MAX_TEXT_BYTES {
            return Err(format!("the text is longer than {MAX_TEXT_BYTES} bytes"));
        }
        self.budget.spend(text.len())?;
        Ok(Datum::text(text))
    }
}

/// Arguments, whose types were checked before the call; for methods, what they belong to comes first.
pub(crate) struct Args(pub(crate) Vec<Datum>);

impl Args {
    pub(crate) fn text(&self, index: usize) -> &[u8] {
        match self.0.get(index) {
            Some(Datum::Text(text)) => text,
            _ => &[],
        }
    }

    /// A whole number of any type.
    pub(crate) fn whole(&self, index: usize) -> i64 {
        match self.0.get(index) {
            Some(Datum::Whole(value, _)) => *value,
            Some(Datum::SpanPointer(span)) => **span,
            _ => 0,
        }
    }

    pub(crate) fn time(&self, index: usize) -> Moment {
        match self.0.get(index) {
            Some(Datum::Time(time)) => *time,
            Some(Datum::TimePointer(time)) => **time,
            _ => Moment::default(),
        }
    }

    /// A sample. `nil` has the right type, too.
    pub(crate) fn row(&self, index: usize) -> Result<&Rc<Row>, String> {
        match self.0.get(index) {
            Some(Datum::Row(row)) => Ok(row),
            _ => Err("runtime error: invalid memory address or nil pointer dereference".into()),
        }
    }

    pub(crate) fn get(&self, index: usize) -> &Datum {
        self.0.get(index).unwrap_or(&Datum::Missing)
    }
}

pub(crate) type Call = fn(&Env<'_>, &Args) -> Result<Datum, String>;

#[derive(Debug)]
pub(crate) struct Function {
    pub(crate) name: &'static str,
    pub(crate) kinds: &'static [Kind],
    /// The type of any further arguments.
    pub(crate) more: Option<Kind>,
    /// Who computes it; or why templates cannot call it.
    pub(crate) call: Result<Call, &'static str>,
}

impl Function {
    pub(crate) const fn new(name: &'static str, kinds: &'static [Kind], call: Call) -> Self {
        Self { name, kinds, more: None, call: Ok(call) }
    }

    /// One that takes any number of values after the named ones.
    pub(crate) const fn open(name: &'static str, kinds: &'static [Kind], more: Kind, call: Call) -> Self {
        Self { name, kinds, more: Some(more), call: Ok(call) }
    }

    /// A method that returns more than templates can take.
    pub(crate) const fn refused(name: &'static str, reason: &'static str) -> Self {
        Self { name, kinds: &[], more: None, call: Err(reason) }
    }

    pub(crate) fn kind(&self, index: usize) -> Kind {
        self.kinds.get(index).copied().or(self.more).unwrap_or(Kind::Any)
    }
}

pub(crate) fn find(name: &str) -> Option<&'static Function> {
    let tables = [
        builtin::TABLE,
        samples::TABLE,
        text::TABLE,
        pattern::TABLE,
        host::TABLE,
        humanize::TABLE,
        calendar::TABLE,
    ];
    tables.into_iter().flatten().find(|function| function.name == name)
}

/// Whether the first argument is a regular expression.
pub(crate) fn takes_pattern(function: &Function) -> bool {
    pattern::TABLE.iter().any(|known| known.name == function.name)
}

/// A length of time as a value.
pub(crate) fn span(ns: i64) -> Datum {
    Datum::Whole(ns, Whole::Span)
}

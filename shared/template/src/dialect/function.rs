//! Entries of function and method tables, and the environment and arguments that they are called with.

use std::borrow::Cow;

use regex_automata::meta::Regex;
use smallvec::SmallVec;

use super::Dialect;
use crate::budget::{TextBuilder, WorkBudget};
use crate::text::{GoString, to_str_lossy};
use crate::time::GoTime;
use crate::value::{MapEntries, Value};

/// The type of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterType {
    /// `interface {}`. A missing value becomes [`Value::Nil`].
    Any,
    /// `reflect.Value`: any value, with [`Value::Missing`] and [`Value::Nil`] kept distinct.
    Raw,
    /// `string`
    Text,
    /// A `string` that is a regular expression. If it is a function's first argument and a constant, it is
    /// compiled when the template is parsed.
    Regex,
    /// `int`
    Int,
    /// `float64`
    Float,
    /// `time.Duration`
    Duration,
    /// `time.Time`
    Time,
    /// The pointer or slice type with this name. It also accepts nil.
    Named(&'static str),
}

impl ParameterType {
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Raw => "reflect.Value",
            Self::Text | Self::Regex => "string",
            Self::Int => "int",
            Self::Float => "float64",
            Self::Duration => "time.Duration",
            Self::Time => "time.Time",
            Self::Named(name) => name,
        }
    }
}

/// The return value of a function, or its error message.
pub type FunctionResult<'a> = Result<Value<'a>, String>;

/// The state of one execution that functions can use.
pub struct FunctionEnv<'a, D: Dialect> {
    /// The input of the execution.
    pub context: D::Context<'a>,
    /// The remaining work budget.
    pub budget: WorkBudget,
}

impl<D: Dialect> FunctionEnv<'_, D> {
    /// Returns an empty buffer with the dialect's length limit.
    pub fn builder(&self) -> TextBuilder {
        TextBuilder::new(D::LIMITS)
    }

    /// Returns a string result, after checking its length and charging it to the budget.
    pub fn text_result(&self, text: impl Into<Vec<u8>>) -> FunctionResult<'static> {
        let bytes: Vec<u8> = text.into();
        D::LIMITS.check_length(bytes.len())?;
        self.budget.spend(bytes.len())?;
        Ok(if D::SHARES_TEXT { Value::shared_text(&bytes) } else { Value::Text(GoString::Owned(bytes)) })
    }

    /// Returns the compiled form of a [`ParameterType::Regex`] argument. Compiling a non-constant is charged
    /// to the budget.
    pub fn regex<'v>(&self, argument: &'v Value<'_>) -> Result<Cow<'v, Regex>, String> {
        if let Value::Regex(pattern) = argument {
            return Ok(Cow::Borrowed(&pattern.regex));
        }
        self.budget.spend(D::LIMITS.regex_compile_cost)?;
        D::compile_regex(&to_str_lossy(argument.bytes())).map(Cow::Owned)
    }

    /// Copies [`Value::Labels`] into a map.
    pub(crate) fn label_map(&self) -> Value<'static> {
        let mut entries = MapEntries::new();
        D::visit_labels(self, &mut |name, value| {
            entries.insert(name.as_bytes().into(), Value::Text(GoString::Owned(value.as_bytes().to_vec())));
        });
        Value::string_map(entries)
    }
}

/// The arguments of a call, already checked against the parameter types. A method's receiver comes first.
pub struct FunctionArgs<'a>(pub SmallVec<[Value<'a>; 4]>);

impl<'a> FunctionArgs<'a> {
    /// Returns an argument of any type.
    #[inline]
    pub fn get(&self, index: usize) -> &Value<'a> {
        self.0.get(index).unwrap_or(&Value::Missing)
    }

    /// Returns a string argument.
    #[inline]
    pub fn text(&self, index: usize) -> &[u8] {
        self.get(index).bytes()
    }

    /// Returns an integer or duration argument.
    #[inline]
    pub fn int(&self, index: usize) -> i64 {
        match self.get(index) {
            Value::Int(value, _) => *value,
            Value::DurationPointer(ns) => **ns,
            _ => 0,
        }
    }

    /// Returns a time argument.
    #[inline]
    pub fn time(&self, index: usize) -> GoTime {
        match self.get(index) {
            Value::Time(time) => time.clone(),
            Value::TimePointer(time) => GoTime::clone(time),
            _ => GoTime::default(),
        }
    }

    /// Moves an argument out.
    #[inline]
    pub fn take(&mut self, index: usize) -> Value<'a> {
        self.0.get_mut(index).map_or(Value::Nil, |value| std::mem::replace(value, Value::Nil))
    }

    /// Moves a string argument out, so that a part of it can be returned without a copy.
    #[inline]
    pub fn take_text(&mut self, index: usize) -> GoString<'a> {
        match self.take(index) {
            Value::Text(text) => text,
            _ => GoString::Borrowed(&[]),
        }
    }
}

/// The Rust implementation of a template function or method.
pub type NativeFunction<D> = for<'e, 'a> fn(&'e FunctionEnv<'a, D>, FunctionArgs<'a>) -> FunctionResult<'a>;

/// How the executor evaluates a call.
#[derive(Debug)]
pub(crate) enum FunctionBody<D: Dialect> {
    Native(NativeFunction<D>),
    /// `and` and `or`, which stop at the first argument that evaluates to this boolean.
    ShortCircuit(bool),
    /// `call`, which always fails because no value is a function.
    Indirect,
    /// A Go method that templates cannot call, with the error message.
    Unsupported(&'static str),
}

/// A function or method.
#[derive(Debug)]
pub struct TemplateFunction<D: Dialect> {
    /// The name that templates use.
    pub name: &'static str,
    /// The types of the required parameters, without the receiver.
    pub(crate) parameters: &'static [ParameterType],
    /// The type of any additional arguments. `None` if the function is not variadic.
    pub(crate) variadic_type: Option<ParameterType>,
    pub(crate) body: FunctionBody<D>,
}

impl<D: Dialect> TemplateFunction<D> {
    /// Creates a function with a fixed number of parameters.
    pub const fn new(
        name: &'static str,
        parameters: &'static [ParameterType],
        implementation: NativeFunction<D>,
    ) -> Self {
        Self { name, parameters, variadic_type: None, body: FunctionBody::Native(implementation) }
    }

    /// Creates a function that accepts any number of `variadic_type` arguments after `parameters`.
    pub const fn variadic(
        name: &'static str,
        parameters: &'static [ParameterType],
        variadic_type: ParameterType,
        implementation: NativeFunction<D>,
    ) -> Self {
        Self {
            name,
            parameters,
            variadic_type: Some(variadic_type),
            body: FunctionBody::Native(implementation),
        }
    }

    /// Creates a built-in that the executor evaluates itself. It takes one or more arguments.
    pub(crate) const fn intrinsic(name: &'static str, body: FunctionBody<D>) -> Self {
        Self { name, parameters: &[ParameterType::Raw], variadic_type: Some(ParameterType::Raw), body }
    }

    /// Creates a method that fails with `message`.
    pub(crate) const fn unsupported(name: &'static str, message: &'static str) -> Self {
        Self { name, parameters: &[], variadic_type: None, body: FunctionBody::Unsupported(message) }
    }

    /// Returns the first function called `name` in `tables`.
    pub fn find(tables: &[&'static [Self]], name: &str) -> Option<&'static Self> {
        tables.iter().copied().flatten().find(|function| function.name == name)
    }

    /// Returns the type of the argument at `index`.
    pub(crate) fn parameter_type(&self, index: usize) -> ParameterType {
        self.parameters.get(index).copied().or(self.variadic_type).unwrap_or(ParameterType::Any)
    }
}

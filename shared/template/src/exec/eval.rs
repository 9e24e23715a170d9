//! Evaluates pipelines, commands, operands and function calls.

use smallvec::SmallVec;

use super::{ErrorLocation, Executor, RenderResult};
use crate::ast::{Command, Pipe, Term, Word};
use crate::budget::STEP_COST;
use crate::dialect::{Args, Body, Dialect, Function, Kind};
use crate::literal::Constant;
use crate::text::{Text, characters};
use crate::value::{IntKind, Value};

/// The unevaluated operands of a command, and the value piped into it.
pub(super) struct CallArguments<'a, D: Dialect> {
    words: &'a [Word<D>],
    piped: Option<Value<'a>>,
}

impl<D: Dialect> CallArguments<'_, D> {
    pub(super) fn none() -> Self {
        Self { words: &[], piped: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.is_empty() && self.piped.is_none()
    }
}

impl<'a, D: Dialect> Executor<'a, '_, D> {
    /// Evaluates a pipeline, and declares or assigns its variables.
    pub(super) fn pipe(&mut self, dot: &Value<'a>, pipe: &'a Pipe<D>) -> RenderResult<Value<'a>> {
        self.nest()?;
        self.location = ErrorLocation::new(pipe.at, pipe);
        let mut piped = None;
        for command in &pipe.commands {
            piped = Some(match self.command(dot, command, piped)? {
                Value::Nil => Value::Missing,
                value => value,
            });
        }
        let value = piped.unwrap_or(Value::Missing);
        for name in &pipe.variables {
            let copy = self.charge_copy(value.clone())?;
            if pipe.assigns {
                self.assign(name, copy)?;
            } else {
                self.variables.push((name, copy));
            }
        }
        self.depth -= 1;
        Ok(value)
    }

    /// Charges the budget for a cloned value, if cloning it copied a string.
    pub(super) fn charge_copy(&self, copy: Value<'a>) -> RenderResult<Value<'a>> {
        if let Value::Text(Text::Owned(bytes)) = &copy {
            self.spend(bytes.len())?;
        }
        Ok(copy)
    }

    fn command(
        &mut self,
        dot: &Value<'a>,
        command: &'a Command<D>,
        piped: Option<Value<'a>>,
    ) -> RenderResult<Value<'a>> {
        self.spend(STEP_COST)?;
        let first = &command.words[0];
        let arguments = CallArguments { words: &command.words[1..], piped };
        let location = ErrorLocation::new(command.at, command);
        match &first.term {
            Term::Pipe(_) if D::ERROR_STYLE.is_loki() => self.location = location,
            Term::Pipe(_) => {}
            _ => self.location = ErrorLocation::new(first.at, first),
        }
        match &first.term {
            Term::Function(function) => self.call(dot, function, None, location, arguments),
            Term::Nil if arguments.is_empty() => Err(self.error("nil is not a command")),
            _ => self.word(dot, first, arguments),
        }
    }

    /// Evaluates an operand. It accepts `arguments` only if it ends in a method.
    fn word(
        &mut self,
        dot: &Value<'a>,
        word: &'a Word<D>,
        arguments: CallArguments<'a, D>,
    ) -> RenderResult<Value<'a>> {
        let location = ErrorLocation::new(word.at, word);
        match &word.term {
            Term::Field(names) => self.follow(dot, dot, names, location, arguments),
            Term::Variable(name, names) if !names.is_empty() => {
                let start = self.variable(name)?;
                self.follow(dot, &start, names, location, arguments)
            }
            Term::Chain(inner, names) => {
                self.locate(inner);
                let start = self.word(dot, inner, CallArguments::none())?;
                self.follow(dot, &start, names, location, arguments)
            }
            // Go omits the parentheses in this message.
            Term::Pipe(pipe) if !arguments.is_empty() => {
                Err(self.error(&format!("can't give argument to non-function {pipe}")))
            }
            _ if !arguments.is_empty() => {
                Err(self.error(&format!("can't give argument to non-function {word}")))
            }
            Term::Dot => self.charge_copy(dot.clone()),
            Term::Nil => Ok(Value::Nil),
            Term::Constant(constant, _) => self.constant(constant, word),
            Term::Variable(name, _) => self.variable(name),
            Term::Pipe(pipe) => self.pipe(dot, pipe),
            Term::Function(function) => self.call(dot, function, None, location, arguments),
        }
    }

    fn variable(&self, name: &str) -> RenderResult<Value<'a>> {
        match self.variables.iter().rev().find(|(known, _)| *known == name) {
            Some((_, value)) => self.charge_copy(value.clone()),
            None => Err(self.error(&format!("undefined variable: {name}"))),
        }
    }

    /// Reports subsequent errors at `operand`.
    fn locate(&mut self, word: &'a Word<D>) {
        self.location = match &word.term {
            Term::Pipe(pipe) => ErrorLocation::new(pipe.at, &**pipe),
            _ => ErrorLocation::new(word.at, word),
        };
    }

    /// Calls a function, or a method of `receiver`. An error that the callee returns is reported at
    /// `location`.
    pub(super) fn call(
        &mut self,
        dot: &Value<'a>,
        function: &Function<D>,
        receiver: Option<&Value<'a>>,
        location: ErrorLocation<'a>,
        arguments: CallArguments<'a, D>,
    ) -> RenderResult<Value<'a>> {
        let CallArguments { words, piped } = arguments;
        let (name, wanted) = (function.name, function.parameters.len());
        let count = words.len() + usize::from(piped.is_some());
        if count < wanted || count > wanted && function.rest.is_none() {
            let (least, got) = if function.rest.is_some() { ("at least ", words.len()) } else { ("", count) };
            return Err(
                self.error(&format!("wrong number of args for {name}: want {least}{wanted} got {got}"))
            );
        }
        let code = match function.body {
            Body::Native(code) => Some(code),
            Body::Indirect => None,
            Body::ShortCircuit(stop_at) => return self.short_circuit(dot, stop_at, words, piped),
            Body::Unsupported(message) => return Err(self.error(message)),
        };
        let mut args: Args<'a> = Args(SmallVec::new());
        if let Some(receiver) = receiver {
            args.0.push(receiver.clone());
        }
        for (index, word) in words.iter().enumerate() {
            args.0.push(self.argument(dot, function.kind(index), word)?);
        }
        if let Some(piped) = piped {
            // LogQL reports no type error for a value that is piped into a method.
            let is_unchecked = receiver.is_some() && D::ERROR_STYLE.is_loki();
            args.0.push(if is_unchecked {
                piped
            } else {
                self.check_type(piped, function.kind(words.len()))?
            });
        }
        let result = match code {
            Some(code) => {
                let mut cost = 0;
                for value in &mut args.0 {
                    match value {
                        Value::Text(text) => cost += text.len(),
                        Value::Labels if name != "index" => *value = self.env.label_map(),
                        _ => {}
                    }
                }
                self.spend(cost)?;
                code(&self.env, args)
            }
            None => Err(not_callable(args.get(0), words.first())),
        };
        result.map_err(|message| self.error_at(location, &format!("error calling {name}: {message}")))
    }

    /// Evaluates `and` or `or`, up to the first argument that evaluates to `stop_at`.
    fn short_circuit(
        &mut self,
        dot: &Value<'a>,
        stop_at: bool,
        words: &'a [Word<D>],
        piped: Option<Value<'a>>,
    ) -> RenderResult<Value<'a>> {
        let mut value = Value::Missing;
        for word in words {
            value = self.argument(dot, Kind::Raw, word)?;
            if value.is_true() == stop_at {
                return Ok(value);
            }
        }
        Ok(piped.unwrap_or(value))
    }

    fn argument(&mut self, dot: &Value<'a>, kind: Kind, word: &'a Word<D>) -> RenderResult<Value<'a>> {
        self.locate(word);
        match &word.term {
            Term::Nil => match kind {
                Kind::Any => Ok(Value::Nil),
                Kind::Raw | Kind::Named(_) => Ok(Value::Missing),
                _ => Err(self.error(&format!("cannot assign nil to {}", kind.type_name()))),
            },
            Term::Constant(constant, _) => self.typed_constant(constant, kind, word),
            _ => {
                let value = self.word(dot, word, CallArguments::none())?;
                self.check_type(value, kind)
            }
        }
    }

    fn constant(&self, constant: &'a Constant, word: &Word<D>) -> RenderResult<Value<'a>> {
        Ok(match constant {
            Constant::Bool(value) => Value::Bool(*value),
            Constant::Int(value) => Value::int(*value),
            Constant::Float(value) => Value::Float(*value),
            Constant::Text(bytes) => Value::Text(Text::Borrowed(bytes)),
            Constant::Regex(pattern) => Value::Regex(pattern),
            Constant::Overflow => return Err(self.error(&format!("{word} overflows int"))),
        })
    }

    /// Converts a constant to a parameter's type. Constants are untyped, so `2.0` is also an integer.
    fn typed_constant(&self, constant: &'a Constant, kind: Kind, word: &Word<D>) -> RenderResult<Value<'a>> {
        let int_kind = if matches!(kind, Kind::Duration) { IntKind::Duration } else { IntKind::Int };
        let expected = match (kind, constant) {
            (Kind::Any | Kind::Raw, _)
            | (Kind::Text | Kind::Regex, Constant::Text(_) | Constant::Regex(_))
            | (Kind::Float, Constant::Float(_)) => return self.constant(constant, word),
            (Kind::Float, Constant::Int(value)) => return Ok(Value::Float(*value as f64)),
            (Kind::Int | Kind::Duration, Constant::Int(value)) => return Ok(Value::Int(*value, int_kind)),
            (Kind::Int | Kind::Duration, Constant::Float(value))
                if value.fract() == 0.0 && value.abs() < 9e18 =>
            {
                return Ok(Value::Int(*value as i64, int_kind));
            }
            (Kind::Text | Kind::Regex, _) => "string",
            (Kind::Int | Kind::Duration, _) => "integer",
            (Kind::Float, _) => "float",
            (Kind::Time | Kind::Named(_), _) => {
                return Err(self.error(&format!("can't handle {word} for arg of type {}", kind.type_name())));
            }
        };
        Err(self.error(&format!("expected {expected}; found {word}")))
    }

    /// Fails unless a parameter of type `kind` accepts `value`.
    fn check_type(&self, value: Value<'a>, kind: Kind) -> RenderResult<Value<'a>> {
        let message = match (kind, &value) {
            (Kind::Any, Value::Missing) => return Ok(Value::Nil),
            (Kind::Any | Kind::Raw, _)
            | (Kind::Text | Kind::Regex, Value::Text(_))
            | (Kind::Int, Value::Int(_, IntKind::Int))
            | (Kind::Float, Value::Float(_))
            | (Kind::Duration, Value::Int(_, IntKind::Duration) | Value::DurationPointer(_))
            | (Kind::Time, Value::Time(_) | Value::TimePointer(_))
            | (Kind::Named(_), Value::Missing) => return Ok(value),
            (Kind::Named(name), _) if value.type_name() == name => return Ok(value),
            (_, Value::Missing) => format!("invalid value; expected {}", kind.type_name()),
            _ => format!("wrong type for value; expected {}; got {}", kind.type_name(), value.type_name()),
        };
        Err(self.error(&message))
    }
}

/// Returns the error message of `call`. `operand` produced `value`, and is `None` if the value was piped in.
fn not_callable<D: Dialect>(value: &Value<'_>, word: Option<&Word<D>>) -> String {
    let type_name = value.type_name();
    let shown = match (word, value) {
        _ if value.is_nil() => return "call of nil".into(),
        (Some(word), _) => word.to_string(),
        (None, _) if D::ERROR_STYLE.is_loki() => String::new(),
        (None, Value::Text(text)) => characters(text).into_owned(),
        (None, _) => format!("<{type_name} Value>"),
    };
    format!("non-function {shown} of type {type_name}")
}

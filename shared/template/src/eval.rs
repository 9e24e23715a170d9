//! Evaluates pipelines: commands, their words, calls of functions.

use crate::ast::{Command, Pipe, Term, Word};
use crate::budget::STEP;
use crate::functions::{Args, Function, Kind, span};
use crate::literal::Constant;
use crate::run::{Done, Place, Run};
use crate::value::{Datum, characters};

/// What stands behind the first word of a command, and the value that comes through the pipe.
#[derive(Default)]
pub(crate) struct Given<'t> {
    words: &'t [Word],
    last: Option<Datum>,
}

impl Given<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        self.words.is_empty() && self.last.is_none()
    }
}

impl<'t> Run<'t> {
    /// A pipe's value, which its variables take too.
    pub(crate) fn pipe(&mut self, dot: &Datum, pipe: &'t Pipe) -> Done<Datum> {
        self.deeper()?;
        self.place = Place::new(pipe.at, pipe);
        let mut last = None;
        for command in &pipe.commands {
            last = Some(match self.command(dot, command, last)? {
                Datum::Nil => Datum::Missing,
                value => value,
            });
        }
        let value = last.unwrap_or(Datum::Missing);
        for name in &pipe.variables {
            if pipe.assigns {
                self.assign(name, value.clone())?;
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        self.depth -= 1;
        Ok(value)
    }

    fn command(&mut self, dot: &Datum, command: &'t Command, last: Option<Datum>) -> Done<Datum> {
        self.spend(STEP)?;
        let (first, words) = (&command.words[0], &command.words[1..]);
        let given = Given { words, last };
        if let Term::Function(function) = &first.term {
            self.place = Place::new(first.at, first);
            return self.call(dot, function, None, Place::new(command.at, command), given);
        }
        let is_nil = matches!(first.term, Term::Nil);
        if !matches!(first.term, Term::Pipe(_)) {
            self.place = Place::new(first.at, first);
        }
        if is_nil && given.is_empty() {
            return Err(self.fail("nil is not a command"));
        }
        self.word(dot, first, given)
    }

    /// The value of a word that is no function; only methods take what is given.
    fn word(&mut self, dot: &Datum, word: &'t Word, given: Given<'t>) -> Done<Datum> {
        let place = Place::new(word.at, word);
        let names = match &word.term {
            Term::Field(names) | Term::Variable(_, names) | Term::Chain(_, names) => &names[..],
            _ => &[],
        };
        if names.is_empty() && !given.is_empty() {
            // A pipe is written without its parentheses here.
            let shown = match &word.term {
                Term::Pipe(pipe) => pipe.to_string(),
                _ => word.to_string(),
            };
            return Err(self.fail(&format!("can't give argument to non-function {shown}")));
        }
        let value = match &word.term {
            Term::Dot | Term::Field(_) => dot.clone(),
            Term::Nil => Datum::Nil,
            Term::Constant(value, _) => self.constant(value, word)?,
            Term::Pipe(pipe) => return self.pipe(dot, pipe),
            Term::Function(function) => return self.call(dot, function, None, place, given),
            Term::Variable(name, _) => self.variable(name)?,
            Term::Chain(inner, _) if matches!(inner.term, Term::Nil) => {
                return Err(self.fail(&format!("indirection through explicit nil in {word}")));
            }
            Term::Chain(inner, _) => {
                self.at(inner);
                self.word(dot, inner, Given::default())?
            }
        };
        self.follow(dot, value, names, place, given)
    }

    /// What errors point at while a word is evaluated.
    fn at(&mut self, word: &'t Word) {
        self.place = match &word.term {
            Term::Pipe(pipe) => Place::new(pipe.at, &**pipe),
            _ => Place::new(word.at, word),
        };
    }

    /// Calls a function, or a method of a value. Errors of the call itself point at `place`.
    pub(crate) fn call(
        &mut self,
        dot: &Datum,
        function: &'static Function,
        of: Option<Datum>,
        place: Place<'t>,
        given: Given<'t>,
    ) -> Done<Datum> {
        let Given { words, last } = given;
        let (name, wanted) = (function.name, function.kinds.len());
        let count = words.len() + usize::from(last.is_some());
        if function.more.is_some() && count < wanted {
            let got = words.len();
            return Err(
                self.fail(&format!("wrong number of args for {name}: want at least {wanted} got {got}"))
            );
        }
        if function.more.is_none() && count != wanted {
            return Err(self.fail(&format!("wrong number of args for {name}: want {wanted} got {count}")));
        }
        let call = function.call.map_err(|reason| self.fail(reason))?;
        if matches!(name, "and" | "or") && of.is_none() {
            return self.either(dot, name == "or", words, last);
        }
        let mut args = Args(Vec::with_capacity(1 + count));
        args.0.extend(of);
        for (index, word) in words.iter().enumerate() {
            args.0.push(self.argument(dot, function.kind(index), word)?);
        }
        if let Some(last) = last {
            args.0.push(self.conform(last, function.kind(words.len()))?);
        }
        let result = if name == "call" {
            Err(no_function(args.get(0), words.first()))
        } else {
            let cost = args.0.iter().map(|value| if let Datum::Text(text) = value { text.len() } else { 0 });
            self.spend(cost.sum())?;
            call(&self.env, &args)
        };
        result.map_err(|message| {
            self.place = place;
            self.fail(&format!("error calling {name}: {message}"))
        })
    }

    /// `and` and `or` evaluate no more than they need.
    fn either(&mut self, dot: &Datum, until: bool, words: &'t [Word], last: Option<Datum>) -> Done<Datum> {
        let mut value = Datum::Missing;
        for word in words {
            value = self.argument(dot, Kind::Raw, word)?;
            if value.is_true() == until {
                return Ok(value);
            }
        }
        Ok(last.unwrap_or(value))
    }

    fn argument(&mut self, dot: &Datum, kind: Kind, word: &'t Word) -> Done<Datum> {
        self.at(word);
        match &word.term {
            Term::Nil => match kind {
                Kind::Any => Ok(Datum::Nil),
                Kind::Raw | Kind::Samples | Kind::Row => Ok(Datum::Missing),
                _ => Err(self.fail(&format!("cannot assign nil to {}", kind.type_name()))),
            },
            Term::Constant(value, _) => self.typed_constant(value, kind, word),
            _ => {
                let value = self.word(dot, word, Given::default())?;
                self.conform(value, kind)
            }
        }
    }

    fn constant(&self, constant: &Constant, word: &Word) -> Done<Datum> {
        Ok(match constant {
            Constant::Bool(value) => Datum::Bool(*value),
            Constant::Int(value) => Datum::int(*value),
            Constant::Float(value) => Datum::Float(*value),
            Constant::Text(text) => Datum::Text(text.clone()),
            Constant::Overflow => return Err(self.fail(&format!("{word} overflows int"))),
        })
    }

    /// Constants fit more types than values do: `2.0` is a whole number as well.
    fn typed_constant(&self, constant: &Constant, kind: Kind, word: &Word) -> Done<Datum> {
        let whole = match constant {
            Constant::Int(value) => Some(*value),
            Constant::Float(value) if value.fract() == 0.0 && value.abs() < 9e18 => Some(*value as i64),
            _ => None,
        };
        let expected = match (kind, constant, whole) {
            (Kind::Any | Kind::Raw, ..) | (Kind::Text, Constant::Text(_), _) => {
                return self.constant(constant, word);
            }
            (Kind::Int, _, Some(value)) => return Ok(Datum::int(value)),
            (Kind::Span, _, Some(value)) => return Ok(span(value)),
            (Kind::Text, ..) => "string",
            (Kind::Int | Kind::Span, ..) => "integer",
            (Kind::Time | Kind::Samples | Kind::Row, ..) => {
                let message = format!("can't handle {word} for arg of type {}", kind.type_name());
                return Err(self.fail(&message));
            }
        };
        Err(self.fail(&format!("expected {expected}; found {word}")))
    }

    /// Refuses a value that a function does not take.
    fn conform(&self, value: Datum, kind: Kind) -> Done<Datum> {
        let expected = kind.type_name();
        match (kind, value) {
            (Kind::Any, Datum::Missing) => Ok(Datum::Nil),
            (Kind::Any | Kind::Raw, value)
            | (Kind::Samples | Kind::Row, value @ Datum::Missing)
            | (Kind::Time, value @ Datum::TimePointer(_))
            | (Kind::Span, value @ Datum::SpanPointer(_)) => Ok(value),
            (_, Datum::Missing) => Err(self.fail(&format!("invalid value; expected {expected}"))),
            (_, value) if value.type_name() == expected => Ok(value),
            (_, value) => {
                let got = value.type_name();
                Err(self.fail(&format!("wrong type for value; expected {expected}; got {got}")))
            }
        }
    }
}

/// Why `call` fails: no value here is a function.
fn no_function(value: &Datum, word: Option<&Word>) -> String {
    let type_name = value.type_name();
    let shown = match (word, value) {
        _ if value.is_nothing() => return "call of nil".into(),
        (Some(word), _) => word.to_string(),
        (None, Datum::Text(text)) => characters(text).into_owned(),
        (None, _) => format!("<{type_name} Value>"),
    };
    format!("non-function {shown} of type {type_name}")
}

//! A template that was read, as a tree; and its parts as Go writes them in errors.

use std::fmt::{self, Display, Formatter};

use crate::escape::quote;
use crate::functions::Function;
use crate::literal::Constant;
use crate::value::Text;

/// Nodes that are expanded one after another.
pub(crate) type List = Vec<Node>;

#[derive(Clone, Debug)]
pub(crate) enum Node {
    Text(Box<str>),
    /// `{{ pipe }}`, which prints unless it sets variables.
    Action(Pipe),
    If(Branch),
    With(Branch),
    Range(Branch),
    Call(Call),
    Break,
    Continue,
}

/// `{{ template "name" pipe }}`
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) at: usize,
    pub(crate) name: Box<str>,
    pub(crate) with: Option<Pipe>,
}

/// A pipe and what follows if it is true, for the word itself and each `else if`; then what follows if none is.
#[derive(Clone, Debug)]
pub(crate) struct Branch {
    pub(crate) arms: Vec<(Pipe, List)>,
    pub(crate) otherwise: List,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Pipe {
    pub(crate) at: usize,
    /// The variables that take the value, with their `$`.
    pub(crate) variables: Vec<Box<str>>,
    /// They exist already: `=`, not `:=`.
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command>,
}

#[derive(Clone, Debug)]
pub(crate) struct Command {
    pub(crate) at: usize,
    /// One at least.
    pub(crate) words: Vec<Word>,
}

#[derive(Clone, Debug)]
pub(crate) struct Word {
    pub(crate) at: usize,
    pub(crate) term: Term,
}

#[derive(Clone, Debug)]
pub(crate) enum Term {
    Dot,
    Nil,
    /// A constant, and how it is written.
    Constant(Constant, Box<str>),
    /// `.a.b`
    Field(Vec<Box<str>>),
    /// `$x.a.b`
    Variable(Box<str>, Vec<Box<str>>),
    Function(&'static Function),
    Pipe(Box<Pipe>),
    /// `(…).a.b`
    Chain(Box<Word>, Vec<Box<str>>),
}

impl Word {
    /// The text, where the word is a constant text.
    pub(crate) fn constant_text(&self) -> Option<&Text> {
        match &self.term {
            Term::Constant(Constant::Text(text), _) => Some(text),
            _ => None,
        }
    }
}

fn fields(names: &[Box<str>], out: &mut Formatter<'_>) -> fmt::Result {
    names.iter().try_for_each(|name| write!(out, ".{name}"))
}

fn joined<T: Display>(parts: &[T], between: &str, out: &mut Formatter<'_>) -> fmt::Result {
    for (index, part) in parts.iter().enumerate() {
        if index > 0 {
            out.write_str(between)?;
        }
        part.fmt(out)?;
    }
    Ok(())
}

impl Display for Word {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match &self.term {
            Term::Dot => out.write_str("."),
            Term::Nil => out.write_str("nil"),
            Term::Constant(_, written) => out.write_str(written),
            Term::Field(names) => fields(names, out),
            Term::Variable(name, names) => {
                out.write_str(name)?;
                fields(names, out)
            }
            Term::Function(function) => out.write_str(function.name),
            Term::Pipe(pipe) => write!(out, "({pipe})"),
            Term::Chain(word, names) => {
                word.fmt(out)?;
                fields(names, out)
            }
        }
    }
}

impl Display for Command {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        joined(&self.words, " ", out)
    }
}

impl Display for Pipe {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            joined(&self.variables, ", ", out)?;
            out.write_str(if self.assigns { " = " } else { " := " })?;
        }
        joined(&self.commands, " | ", out)
    }
}

impl Display for Call {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{{{{template {}", quote(self.name.as_bytes(), '"', false))?;
        if let Some(pipe) = &self.with {
            write!(out, " {pipe}")?;
        }
        out.write_str("}}")
    }
}

//! The syntax tree of a template. `Display` prints nodes as they appear in Go's error messages.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use crate::dialect::{Dialect, Function, Kind};
use crate::escape::quote;
use crate::literal::Constant;
use crate::pattern::Pattern;
use crate::text::characters;

/// A parsed template, with the templates that it defines.
#[derive(Debug)]
pub struct Program<D: Dialect> {
    pub(crate) name: Box<str>,
    /// The source, for the line and column of errors.
    pub(crate) text: Box<str>,
    /// All templates by name. The main template is stored under `name`.
    pub(crate) templates: BTreeMap<Box<str>, List<D>>,
}

/// A sequence of nodes.
pub(crate) type List<D> = Vec<Node<D>>;

#[derive(Debug)]
pub(crate) enum Node<D: Dialect> {
    Text(Box<str>),
    /// `{{ pipe }}`, which prints unless it sets variables.
    Action(Pipe<D>),
    If(Branch<D>),
    With(Branch<D>),
    Range(Branch<D>),
    Call(Call<D>),
    Break,
    Continue,
}

/// A template invocation: `{{ template "name" pipeline }}`.
#[derive(Debug)]
pub(crate) struct Call<D: Dialect> {
    pub(crate) at: usize,
    pub(crate) name: Box<str>,
    pub(crate) with: Option<Pipe<D>>,
}

/// `if`, `with` or `range`: a pipeline and body for the keyword and for each `else if`, then the `else` body.
#[derive(Debug)]
pub(crate) struct Branch<D: Dialect> {
    pub(crate) arms: Vec<(Pipe<D>, List<D>)>,
    pub(crate) otherwise: List<D>,
}

/// Commands separated by `|`, optionally preceded by a variable declaration or assignment.
#[derive(Debug)]
pub(crate) struct Pipe<D: Dialect> {
    pub(crate) at: usize,
    /// The variables that receive the result. Names include the `$`.
    pub(crate) variables: Vec<Box<str>>,
    /// Whether the variables are assigned with `=` instead of declared with `:=`.
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command<D>>,
}

/// One stage of a pipeline.
#[derive(Debug)]
pub(crate) struct Command<D: Dialect> {
    pub(crate) at: usize,
    /// The function or value, followed by its arguments. Never empty.
    pub(crate) words: Vec<Word<D>>,
}

/// An element of a command, with its byte offset in the source.
#[derive(Debug)]
pub(crate) struct Word<D: Dialect> {
    pub(crate) at: usize,
    pub(crate) term: Term<D>,
}

#[derive(Debug)]
pub(crate) enum Term<D: Dialect> {
    Dot,
    Nil,
    /// A constant and its source text.
    Constant(Constant, Box<str>),
    /// `.a.b`
    Field(Vec<Box<str>>),
    /// `$x.a.b`
    Variable(Box<str>, Vec<Box<str>>),
    Function(&'static Function<D>),
    Pipe(Box<Pipe<D>>),
    /// `(…).a.b`
    Chain(Box<Word<D>>, Vec<Box<str>>),
}

impl<D: Dialect> Command<D> {
    /// Creates a command, and compiles its first argument if that is a constant regular expression.
    pub(crate) fn new(at: usize, mut words: Vec<Word<D>>) -> Self {
        if let [Word { term: Term::Function(function), .. }, pattern, ..] = &mut words[..]
            && function.kind(0) == Kind::Regex
            && let Term::Constant(constant, _) = &mut pattern.term
            && let Constant::Text(source) = &*constant
            // As in Go, an invalid expression fails at execution.
            && let Ok(regex) = D::compile_regex(&characters(source))
        {
            *constant = Constant::Regex(Pattern { source: source.clone(), regex });
        }
        Self { at, words }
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

impl<D: Dialect> Display for Word<D> {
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

impl<D: Dialect> Display for Command<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        joined(&self.words, " ", out)
    }
}

impl<D: Dialect> Display for Pipe<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            joined(&self.variables, ", ", out)?;
            out.write_str(if self.assigns { " = " } else { " := " })?;
        }
        joined(&self.commands, " | ", out)
    }
}

impl<D: Dialect> Display for Call<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{{{{template {}", quote(self.name.as_bytes(), '"', false))?;
        if let Some(pipe) = &self.with {
            write!(out, " {pipe}")?;
        }
        out.write_str("}}")
    }
}

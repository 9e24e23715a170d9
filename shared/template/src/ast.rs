//! The syntax tree of a template. `Display` prints nodes as they appear in Go's error messages.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};

use tricord_model::text::{quote, write_joined};

use crate::dialect::{Dialect, ParameterType, TemplateFunction};
use crate::literal::Literal;
use crate::pattern::CompiledPattern;
use crate::text::to_str_lossy;

/// A parsed template, with the templates that it defines.
#[derive(Debug)]
pub struct ParsedTemplate<D: Dialect> {
    pub(crate) name: Box<str>,
    /// The source, for the line and column of errors.
    pub(crate) source: Box<str>,
    /// All templates by name. The main template is stored under `name`.
    pub(crate) templates: BTreeMap<Box<str>, NodeList<D>>,
}

/// A sequence of nodes.
pub(crate) type NodeList<D> = Vec<TemplateNode<D>>;

/// Returns whether `list` is only whitespace. Such a definition never replaces another one.
pub(crate) fn is_blank<D: Dialect>(list: &NodeList<D>) -> bool {
    list.iter().all(|node| matches!(node, TemplateNode::Text(text) if text.trim().is_empty()))
}

#[derive(Debug)]
pub(crate) enum TemplateNode<D: Dialect> {
    Text(Box<str>),
    /// `{{ pipe }}`, which prints unless it sets variables.
    Action(Pipeline<D>),
    If(ControlBlock<D>),
    With(ControlBlock<D>),
    Range(ControlBlock<D>),
    TemplateCall(TemplateCall<D>),
    Break,
    Continue,
}

/// A template invocation: `{{ template "name" pipeline }}`.
#[derive(Debug)]
pub(crate) struct TemplateCall<D: Dialect> {
    pub(crate) offset: usize,
    pub(crate) name: Box<str>,
    pub(crate) argument: Option<Pipeline<D>>,
}

/// `if`, `with` or `range`: a pipeline and body for the keyword and for each `else if`, then the `else` body.
#[derive(Debug)]
pub(crate) struct ControlBlock<D: Dialect> {
    pub(crate) arms: Vec<(Pipeline<D>, NodeList<D>)>,
    pub(crate) else_body: NodeList<D>,
}

/// Commands separated by `|`, optionally preceded by a variable declaration or assignment.
#[derive(Debug)]
pub(crate) struct Pipeline<D: Dialect> {
    pub(crate) offset: usize,
    /// The variables that receive the result. Names include the `$`.
    pub(crate) variables: Vec<Box<str>>,
    /// Whether the variables are assigned with `=` instead of declared with `:=`.
    pub(crate) is_assignment: bool,
    pub(crate) commands: Vec<PipelineCommand<D>>,
}

/// One stage of a pipeline.
#[derive(Debug)]
pub(crate) struct PipelineCommand<D: Dialect> {
    pub(crate) offset: usize,
    /// The function or value, followed by its arguments. Never empty.
    pub(crate) operands: Vec<Operand<D>>,
}

/// An element of a command, with its byte offset in the source.
#[derive(Debug)]
pub(crate) struct Operand<D: Dialect> {
    pub(crate) offset: usize,
    pub(crate) kind: OperandKind<D>,
}

#[derive(Debug)]
pub(crate) enum OperandKind<D: Dialect> {
    Dot,
    Nil,
    /// A constant and its source text.
    Constant(Literal, Box<str>),
    /// `.a.b`
    Field(Vec<Box<str>>),
    /// `$x.a.b`
    Variable(Box<str>, Vec<Box<str>>),
    Function(&'static TemplateFunction<D>),
    Pipe(Box<Pipeline<D>>),
    /// `(…).a.b`
    Chain(Box<Operand<D>>, Vec<Box<str>>),
}

impl<D: Dialect> PipelineCommand<D> {
    /// Creates a command, and compiles its first argument if that is a constant regular expression.
    pub(crate) fn new(offset: usize, mut operands: Vec<Operand<D>>) -> Self {
        if let [Operand { kind: OperandKind::Function(function), .. }, pattern, ..] = &mut operands[..]
            && function.parameter_type(0) == ParameterType::Regex
            && let OperandKind::Constant(constant, _) = &mut pattern.kind
            && let Literal::Text(source) = &*constant
            // As in Go, an invalid expression fails at execution.
            && let Ok(regex) = D::compile_regex(&to_str_lossy(source))
        {
            *constant = Literal::Regex(CompiledPattern { source: source.clone(), regex });
        }
        Self { offset, operands }
    }
}

fn write_fields(names: &[Box<str>], out: &mut Formatter<'_>) -> fmt::Result {
    names.iter().try_for_each(|name| write!(out, ".{name}"))
}

impl<D: Dialect> Display for Operand<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match &self.kind {
            OperandKind::Dot => out.write_str("."),
            OperandKind::Nil => out.write_str("nil"),
            OperandKind::Constant(_, source) => out.write_str(source),
            OperandKind::Field(names) => write_fields(names, out),
            OperandKind::Variable(name, names) => {
                out.write_str(name)?;
                write_fields(names, out)
            }
            OperandKind::Function(function) => out.write_str(function.name),
            OperandKind::Pipe(pipe) => write!(out, "({pipe})"),
            OperandKind::Chain(operand, names) => {
                operand.fmt(out)?;
                write_fields(names, out)
            }
        }
    }
}

impl<D: Dialect> Display for PipelineCommand<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write_joined(out, &self.operands, " ")
    }
}

impl<D: Dialect> Display for Pipeline<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write_joined(out, &self.variables, ", ")?;
            out.write_str(if self.is_assignment { " = " } else { " := " })?;
        }
        write_joined(out, &self.commands, " | ")
    }
}

impl<D: Dialect> Display for TemplateCall<D> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        write!(out, "{{{{template {}", quote(&self.name))?;
        if let Some(pipe) = &self.argument {
            write!(out, " {pipe}")?;
        }
        out.write_str("}}")
    }
}
